//! Tests secrets inside builds, and malicious output and reports from builds.

use super::*;
use swell_values::secret::SecretValue;

/// The server's answer to a request for secrets. Every secret exists except `missing`.
pub fn secrets(names: Vec<String>) -> Result<AttemptSecrets, ClusterError> {
    if names.iter().any(|name| name == "missing") {
        return Err(ClusterError::Refused("no secret `missing`".into()));
    }
    Ok(names
        .into_iter()
        .map(|name| (name.clone(), SecretValue(format!("value-of-{name}").into_bytes())))
        .collect())
}

const WITH_SECRETS: &str = r#"
[build]
secrets = ["first"]
run = '''
cd /run/secrets
echo build has $(ls -A) on $(stat -fc %T .): $(cat first)
for attack in 'echo x > first' 'touch new' 'rm -f first' 'chmod 777 first'; do sh -c "$attack" || true; done
for attack in 'mount -o remount,rw .' 'umount /run/secrets' 'ln first /workspace'; do sh -c "$attack" 2>/dev/null && exit 9; done
test -z "$(cat)"
cp first /workspace/copy
'''
[test]
run = 'test ! -e /run/secrets; echo test finds $(cat copy)'
[package]
secrets = ["second"]
run = 'echo package has $(ls -A /run/secrets); mkfifo $OUT/$(cat /run/secrets/second)'
"#;

#[tokio::test]
async fn secret_is_read_only_in_the_phase_that_names_it_and_masked_in_all_across_a_restart() {
    require_isolation();
    let place = Place::new(WITH_SECRETS).await;
    let build = place.assign(&place.head());
    let killed = child_command(&place, build, Some("attempt::phase_started"))
        .stdout(Stdio::null())
        .status()
        .unwrap();
    assert_eq!(killed.signal(), Some(9));

    let after = Place::open(&place.root, Level::Full).await;
    let build = after.run_to_end(build).await;
    let log = after.log_text(&build).await;
    for line in [
        "build has first on tmpfs: [masked secret]\n",
        "test finds [masked secret]\n",
        "package has second\n",
    ] {
        assert!(log.contains(line), "{line} in {log}");
    }

    assert_eq!(log.matches("Read-only file system").count(), 4, "{log}");
    assert!(
        failure(&build).reason.contains("[masked secret]")
            && !format!("{log}{build:?}").contains("value-of"),
        "{build:?}"
    );
    after.close().await;
}

#[tokio::test]
async fn missing_secret_of_the_last_phase_is_named_before_the_first() {
    let place =
        Place::new("[build]\nrun = 'true'\n[package]\nrun = 'true'\nsecrets = ['missing']").await;
    let build = place.build().await;
    assert_eq!(build.state, BuildState::BuildFailed);
    assert_eq!(failure(&build).reason.as_str(), "no secret `missing`");
    assert!(!place.log_text(&build).await.contains("running"));
    place.close().await;
}

#[tokio::test]
async fn build_without_isolation_has_its_secrets_in_memory_until_its_phase_ends() {
    let place = Place::new(
        "[package]\nsecrets = ['key']\nrun = 'cd -P $SWELL_SECRETS; pwd; cat key; exit 1'",
    )
    .await;
    let bare = Place::open(&place.root, Level::None { why: "a test".into() }).await;
    let output = failure(&bare.build().await).output;
    let folder = output.strip_suffix("\n[masked secret]").expect(&output);
    assert!(
        folder.starts_with("/dev/shm/") && !Path::new(folder).parent().unwrap().exists(),
        "{output}"
    );
    bare.close().await;
}

#[tokio::test]
async fn reports_that_are_links_pipes_or_huge_are_named_and_fail_no_build() {
    require_isolation();
    let script = "echo '<testsuite><testcase/></testsuite>' > good.xml; ln -s good.xml link.xml; ln -s . loop; mkfifo pipe.xml; \
                  truncate -s 10G huge.xml; echo '<testsuite>' > cut.xml";
    let place = Place::new(&format!(
        "[test]\nrun = {script:?}\nreports = ['./**/*.xml']\n[package]\nrun = 'touch $OUT/x'"
    ))
    .await;
    let build = place.build().await;
    let log = place.log_text(&build).await;
    let tests = build.attempts[0].facts.tests.unwrap();
    assert_eq!(build.state, BuildState::ReadyToDeploy, "{log}");
    assert_eq!(tests.passed, 1, "{log}");
    assert_eq!(tests.unread_reports, 4, "{log}");
    assert!(
        log.contains("\"huge.xml\": it is larger than 32MiB")
            && log.contains("\"link.xml\": it is a link"),
        "{log}"
    );
    place.close().await;
}

#[tokio::test]
async fn log_of_a_gibibyte_with_a_line_of_100_mebibytes_is_cut_and_says_so() {
    require_isolation();
    let script = "head -c 100M /dev/zero | tr '\\0' x; yes $(seq 300) | head -c 924M; exit 3";
    let place = Place::new(&format!("[package]\nrun = {script:?}")).await;
    let build = place.build().await;
    let BuildFailure { reason, output, .. } = failure(&build);
    assert!(
        reason.contains('3') && output.len() <= 4096 && output.contains("counted, not kept"),
        "{reason}: {output}"
    );
    assert!(output.contains("the command printed 1073741824 bytes"), "{output}");

    let read = async |start, tail| {
        read_log(place.content.clone(), build.attempts[0].log.unwrap(), start, tail).await.unwrap()
    };
    let within_line = read(50 << 20, None).await.skip(1).try_next().await.unwrap().unwrap();
    assert!(within_line.text == "x".repeat(16 << 10));

    let last = read(0, Some(1)).await.try_next().await.unwrap().unwrap();
    assert!((250 << 20..257 << 20).contains(&last.end) && last.text.contains(&reason), "{last:?}");
    place.close().await;
}
