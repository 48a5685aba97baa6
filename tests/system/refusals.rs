//! Tests bad input. Each case must give a clear error that says what to do, exit with the right
//! code, and lose no data.

use crate::{
    harness::{Conditions, Dev, Repo, example, require_root, text},
    push::sample_pipeline,
    runners::{gate, wait_for_gate},
};

#[test]
fn a_pipeline_file_is_refused_at_the_line_that_is_wrong() {
    let folder = tempfile::tempdir().unwrap();
    let cases = [
        ("[build]\nrun = \"make\"\nmemoy = \"1GiB\"\n", "swell.toml:3", "memory"),
        ("[build]\nrun = \"make\"\nmemory = 5\n", "swell.toml:3", "2GiB"),
        (
            "[service.web]\ncommand = [\"x\"]\n[deploy.production]\nwaves = [\"50%\", \"10%\"]\n",
            "swell.toml:4",
            "larger than the one before",
        ),
    ];

    for (file, line, hint) in cases {
        std::fs::write(folder.path().join("swell.toml"), file).unwrap();
        let output = std::process::Command::new(crate::harness::SWELL)
            .args(["validate", "swell.toml"])
            .current_dir(folder.path())
            .output()
            .unwrap();
        let said = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(
            said.contains(line) && said.contains(hint),
            "it must name {line} and suggest {hint}: {said}"
        );
    }
}

pub fn a_pushed_file_that_is_wrong_fails_its_build_with_the_same_words(dev: &Dev) {
    let repo = sample_pipeline(dev, "typo");
    repo.write("swell.toml", "[build]\nrun = \"make\"\nmemoy = \"1GiB\"\n").commit("a typo");
    repo.push(dev, "typo");
    let build = dev.ended_build(&dev.newest_build("typo", 0));
    assert_eq!(build["state"], "build-failed", "{build:#}");
    assert!(build.to_string().contains("memory"), "the right key is suggested: {build:#}");
}

pub fn what_does_not_exist_is_said_to_be_so(dev: &Dev) {
    let missing = format!("https://{}/no-such-repository", crate::harness::free_port());
    dev.ok(&["pipeline", "create", "elsewhere", "--url", &missing]);

    let said = dev.fails(&["build", "elsewhere", "--ref", "main"], 9);
    assert!(said.contains("no-such-repository"), "{said}");
    let said = dev.fails(&["build", "nothing", "--ref", "main"], 2);
    assert!(
        said.contains("there is no pipeline/nothing") && said.contains("swell pipeline"),
        "{said}"
    );

    let said = dev.fails(&["status", "r99"], 2);
    assert!(said.contains("r99"), "{said}");
    assert!(dev.fails(&["stauts"], 2).contains("status"), "a typo is corrected");
}

pub fn a_ref_that_is_deleted_while_it_builds_does_not_stop_the_build(dev: &Dev) {
    let repo = sample_pipeline(dev, "branches");
    repo.push(dev, "branches");
    dev.ended_rollout("branches", 0);
    repo.git(&["checkout", "--quiet", "-b", "short-lived"]);

    let file = format!(
        "[build]\nrun = '{} || make'\n[package]\nrun = 'make install prefix=$OUT'\n",
        gate(dev)
    );
    repo.write("swell.toml", &file).commit("on a branch");

    let url = format!("http://ada:{}@{}/git/branches", dev.token("developer"), dev.api);
    repo.git(&["push", &url, "short-lived"]);
    let build = dev.newest_build("branches", 1);
    let waiting = wait_for_gate(dev);
    repo.git(&["push", &url, "--delete", "short-lived"]);
    Dev::kill(waiting);
    let build = dev.ended_build(&build);
    assert_eq!(build["state"], "ready-to-deploy", "{build:#}");
}

#[test]
fn a_port_that_another_program_has_fails_the_target_and_names_the_port() {
    require_root();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let agent_config = format!("[policy.grant.hello]\nports = [{port}]\n");
    let dev = Dev::start_under(1, Conditions { agent_config, ..Conditions::default() });
    dev.ok(&["env", "create", "production"]);
    dev.ok(&["repo", "create", "hello"]);
    dev.ok(&["pipeline", "create", "hello", "--repo", "hello"]);

    let repo = Repo::of(dev.folder.path(), "hello-work", &example("hello"));
    let file = std::fs::read_to_string(repo.path.join("swell.toml")).unwrap();
    let file = file
        .replace("http = \"auto\"", &format!("http = {port}"))
        .replace("start = \"beside\"", "start = \"in-place\"");
    repo.write("swell.toml", &file).commit("a fixed port");
    repo.push(&dev, "hello");

    let rollout = dev.ended_rollout("hello", 0);
    assert_eq!(rollout["state"], "rolled-back", "{rollout:#}");
    let failure = rollout["failures"][0].to_string();
    assert!(
        failure.contains(&port.to_string()) && failure.contains("in use"),
        "{failure}: {rollout:#}"
    );
}

#[test]
fn the_default_port_that_is_taken_is_told_with_the_way_out() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let output = std::process::Command::new(crate::harness::SWELL)
        .args(["dev", "--listen", &taken.local_addr().unwrap().to_string()])
        .args(["--data".as_ref(), folder.path().as_os_str()])
        .output()
        .unwrap();
    let said = text(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("is taken by another program") && said.contains("--listen"), "{said}");
}

#[test]
fn a_truncated_database_file_is_named_and_not_repaired() {
    require_root();
    let mut dev = Dev::start(1);
    dev.ok(&["repo", "create", "kept"]);
    dev.stop();
    let raft = dev.data().join("server/raft");
    let log = newest_with(&raft, &["log", "sst"]);
    let bytes = std::fs::read(&log).unwrap();
    let mut damaged = bytes.clone();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 0xff;
    std::fs::write(&log, &damaged[..damaged.len() - damaged.len() / 4]).unwrap();
    let output = std::process::Command::new(crate::harness::SWELL)
        .args(["server", "--peer-listen=127.0.0.1:0", "--listen", &dev.api.to_string()])
        .args(["--data".as_ref(), dev.data().join("server").as_os_str()])
        .output()
        .unwrap();
    let said = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "no other configuration would help: {said}");
    assert!(said.contains(&*raft.to_string_lossy()), "it names the directory: {said}");

    // Once the file is restored, no data is missing.
    std::fs::write(&log, bytes).unwrap();
    dev.resume();
    assert_eq!(dev.get("/v1/repositories/kept")["name"], "kept");
}

/// The largest file in `folder` with one of these extensions.
fn newest_with(folder: &std::path::Path, endings: &[&str]) -> std::path::PathBuf {
    let files = std::fs::read_dir(folder).unwrap().flatten().map(|entry| entry.path());
    let of_kind = files.filter(|path| {
        path.extension().is_some_and(|ending| endings.iter().any(|wanted| ending == *wanted))
    });
    of_kind.max_by_key(|path| std::fs::metadata(path).map_or(0, |meta| meta.len())).unwrap()
}
