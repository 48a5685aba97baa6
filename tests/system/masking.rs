//! A build and a service print their secrets in many encodings. The secrets must appear in no
//! answer and in no file.

use std::{fs, path::Path, process::Command};

use crate::{
    harness::{Dev, Repo, example, require_root, text},
    runners::{gate, gate_processes},
    service_secrets::unpack_databases,
};

/// A secret whose letters and digits at both ends survive every encoding that only escapes
/// characters.
const TOKEN: &str = r#"Zk8qLw3vXn &<it's "$a">/+?\ßYt6mRb2cHd"#;
const LINES: &str = "Jp4sVe9gQa-first\nWu7nKf5xTo-second\n";
const CORES: [&str; 4] = ["Zk8qLw3vXn", "Yt6mRb2cHd", "Jp4sVe9gQa", "Wu7nKf5xTo"];

/// Prints the secrets in the directory `$1` in many encodings, each labeled with the encoding's
/// name.
const LEAK: &str = r#"#!/bin/bash
export LC_ALL=C.UTF-8
cd "$1"; token=$(cat token)
echo "plain: $token"
for before in '' a ab; do echo "base64: $(printf %s "$before$token" | base64 -w 30)"; done
echo "hex: $(od -An -tx1 token | tr -d ' \n')"
echo "url: $(perl -pe 's/[^\w.~-]/sprintf "%%%02X", ord $&/ge' token)"
echo "json: $(sed 's/["\\]/\\&/g; s/ß/\\u00df/' token)"
printf 'shell: %q\nquoted: %s\n' "$token" "${token@Q}"
echo "xml: $(sed 's/&/\&amp;/g; s/</\&lt;/g; s/>/\&gt;/g; s/"/\&quot;/g' token)"
printf 'writes: '; for ((at = 0; at < ${#token}; at++)); do /usr/bin/printf %s "${token:at:1}"; done; echo
echo "colors: $(grep --color=always it token)"
sed 's/^/lines: /' lines
echo "stays: $(cat short) a713f1f09aa98b76fb2a883e896f113d27f6c9bb 123e4567-e89b-12d3-a456-426614174000 Z"
"#;

/// The pipeline file. Its test report holds the secret as hex with spaces, because the test also
/// searches the workspace's files for the usual encodings.
const FILE: &str = r#"
[test]
secrets = ["token", "lines", "short", "empty"]
reports = ["*.xml"]
run = '''
seq 100; echo 'error: planted'; seq 100
echo "<testsuite><testcase/><testcase name='login'><failure>$(od -An -tx1 /run/secrets/token)</failure></testcase></testsuite>" > a.xml
bash leak /run/secrets >&2
GATE
'''
[package]
run = "install leak $OUT"
[service.worker]
command = ["/bin/sh", "-c", 'bash leak /run/secrets; exec sleep 900']
secrets = { VALUE = "token", A = { file = "token" }, B = { file = "lines" }, C = { file = "short" } }
health = { min_healthy = "1s" }
[deploy.production]
auto = ["main"]
strategy = "rolling"
"#;

/// Parts of the secrets and of their encodings, taken from the script's real output.
fn needles(folder: &Path) -> Vec<String> {
    let printed =
        text(&Command::new("bash").args(["-c", LEAK, "leak"]).arg(folder).output().unwrap().stdout);
    let encoded = printed
        .lines()
        .filter_map(|line| line.strip_prefix("base64: ").or(line.strip_prefix("hex: ")));
    let needles: Vec<String> =
        encoded.map(|form| &form[4..28]).chain(CORES).map(str::to_owned).collect();
    assert_eq!(needles.len(), 8, "{printed}");
    needles
}

#[track_caller]
fn assert_masked(said: &str, needles: &[String]) {
    assert!(!needles.iter().any(|needle| said.contains(needle)), "{said}");
    for form in
        ["plain", "base64", "hex", "url", "json", "shell", "xml", "writes", "colors", "lines"]
    {
        assert!(said.contains(&format!("{form}: [masked secret]")), "{form} in {said}");
    }
    assert!(
        said.contains("stays: abc a713f1f09aa98b76fb2a883e896f113d27f6c9bb 123e4567-e89b-12d3-a456-426614174000 Z"),
        "{said}"
    );
}

#[track_caller]
fn assert_in_no_file(dev: &Dev, needles: &[String]) {
    let grep = |words: &str| {
        text(
            &Command::new("grep")
                .args(["-rlsF", "-e", words])
                .arg(dev.folder.path())
                .output()
                .unwrap()
                .stdout,
        )
    };
    assert!(grep("[masked secret]").contains("spool"), "the search reaches no spool");
    assert_eq!(grep(&needles.join("\n")), "");
}

#[test]
fn printed_secret_is_masked_in_every_answer_and_is_in_no_file() {
    require_root();
    let dev = Dev::start(1);
    let values = tempfile::tempdir().unwrap();
    dev.ok(&["env", "create", "production"]);
    dev.ok(&["repo", "create", "shop"]);
    dev.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
    for (name, value) in [("token", TOKEN), ("lines", LINES), ("short", "abc"), ("empty", "")] {
        let path = values.path().join(name);
        fs::write(&path, value).unwrap();
        dev.ok(&[
            "secret",
            "set",
            name,
            "--file",
            path.to_str().unwrap(),
            "--pipeline",
            "shop",
            "--builds",
            "--services",
        ]);
    }
    let needles = needles(values.path());
    let repo = Repo::of(dev.folder.path(), "shop", &example("hello"));
    let file = |last: &str| format!("[build]\ndisk = '64MiB'{}", FILE.replace("GATE", last));
    repo.write("leak", LEAK)
        .write("swell.toml", &file(&format!("{} || exit 1", gate(&dev))))
        .commit("leak");
    repo.push(&dev, "shop");
    let id = dev.newest_build("shop", 0);

    // The last line ends with the first character of the token, and no output follows it.
    let once_printed = |arguments: &[&str]| {
        let mut said = String::new();
        dev.wait_until("the last line is printed", |dev| {
            said = text(&dev.swell(arguments).stdout);
            said.contains("4000 Z")
        });
        said
    };
    // A client that reads while a line is being written may get the line in pieces.
    let early = once_printed(&["logs", &id]);
    assert!(!needles.iter().any(|needle| early.replace('\n', "").contains(needle)), "{early}");
    assert_masked(&once_printed(&["logs", &id]), &needles);
    assert_eq!(once_printed(&["logs", &id, "--search", "STAYS"]).lines().count(), 1);
    assert_in_no_file(&dev, &needles);

    let stream = values.path().join("stream");
    let mut follower = dev
        .command()
        .args(["logs", &id, "--follow"])
        .stdout(fs::File::create(&stream).unwrap())
        .spawn()
        .unwrap();
    let streamed = || text(&fs::read(&stream).unwrap());
    dev.wait_until("the follower has the last line", |_| streamed().contains("4000 Z"));
    dev.wait_until("the build waits", |dev| !gate_processes(dev).is_empty());
    gate_processes(&dev).into_iter().for_each(Dev::kill);
    let build = dev.ended_build(&id);
    follower.wait().unwrap();
    assert_masked(&streamed(), &needles);
    assert_masked(build["attempts"][0]["failure"]["output"].as_str().unwrap(), &needles);
    assert_masked(&dev.ok(&["logs", &id, "--json"]), &needles);
    let folded = dev.ok(&["logs", &id, "--errors", "-C", "1"]);
    assert!(
        folded.contains("- 100\n")
            && folded.contains(": error: planted\n")
            && !folded.contains("- 50\n"),
        "{folded}"
    );
    assert!(
        folded.contains("lines folded") && folded.contains("tests: 1 passed, 1 failed"),
        "{folded}"
    );
    let tests = dev.ok(&["tests", &id]);
    assert!(
        tests.contains("failed login\n  | [masked secret]\n")
            && tests.contains("1 passed, 1 failed, 0 skipped"),
        "{tests}"
    );
    assert_eq!(build["attempts"][0]["tests"]["failed"], 1);

    repo.write("swell.toml", &file("true")).commit("pass");
    repo.push(&dev, "shop");
    let rollout = dev.ended_rollout("shop", 0);
    assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    assert_masked(&once_printed(&["logs", "shop"]), &needles);

    // A backup is encrypted, so the test restores it and searches the restored directory.
    let [key, backup, restored] = ["key", "backup", "restored"]
        .map(|name| dev.folder.path().join(name).display().to_string());
    dev.ok(&["backup", "keygen", &key]);
    dev.ok(&["backup", "create", &backup, "--to", &format!("{key}.pub")]);
    dev.ok(&["backup", "restore", &backup, "--yes", "--key", &key, "--data", &restored]);
    unpack_databases(Path::new(&restored));
    let events = dev.get("/v1/events?limit=500").to_string();
    let answers = [
        dev.ok(&["audit", "export"]),
        dev.ok(&["why", &id, "--json"]),
        events,
        build.to_string(),
        tests,
    ];
    fs::write(dev.folder.path().join("answers"), answers.concat()).unwrap();
    assert_in_no_file(&dev, &needles);
}
