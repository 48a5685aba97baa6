//! Tests what `git push` says of the build and the rollout, and when it lets the pusher go.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    process::{Child, ChildStdout, Stdio},
};

use super::*;

/// A site that runs the script `build` when it is built, and `start` before it listens.
const SCRIPTED: &str = r#"
[build]
run = "sh build"

[package]
run = "cp start index.html $OUT"

[service.web]
command = ["/bin/sh", "-ec", "sh start; exec busybox httpd -f -p $LISTEN"]
ports.http = "auto"
env.LISTEN = "${address}:${port.http}"
health = { http = "/", min_healthy = "1s" }

[deploy.production]
auto = ["trunk"]
bake = "0s"
"#;

fn launched(dev: &Dev) -> Repo {
    let files = [("swell.toml", SCRIPTED), ("build", ""), ("start", ""), ("index.html", "one")];
    let repo = repository(dev, "shop", &files);
    ends(&mut launch(dev, &repo.path, &[]), 0);
    repo
}

/// Pushes on a terminal, and returns once git has printed `words`.
fn push_until(dev: &Dev, repo: &Repo, words: &str) -> (Child, BufReader<ChildStdout>) {
    let mut push = push_on_terminal(dev, &repo.path);
    let mut push = push.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut terminal = BufReader::new(push.stdout.take().unwrap());
    let mut said = String::new();
    while !said.contains(words) {
        assert_ne!(terminal.read_line(&mut said).unwrap(), 0, "{said}");
    }
    (push, terminal)
}

#[test]
fn push_ends_with_the_cause_of_a_failure_or_with_whom_it_waits_for() {
    require_root();
    let dev = cluster();
    let repo = launched(&dev);

    repo.write("build", r"printf 'no \033]0;title\007compiler\n'; exit 1").commit("Break it");
    let said = ends(&mut push_on_terminal(&dev, &repo.path), 0);
    assert!(said.contains("b2 failed in build") && said.contains("compiler"), "{said}");
    assert!(!said.contains("\u{1b}]"), "a build must not control the terminal: {said:?}");

    repo.write("build", "").write("start", "echo no database; exit 1").commit("Break the start");
    let said = ends(&mut push_on_terminal(&dev, &repo.path), 0);
    let outcome = said.split_once("r2: rolled-back: production is back on shop@1").expect(&said).1;
    assert!(outcome.contains("| no database") && !outcome.contains("ready-to-deploy"), "{said}");

    dev.ok(&["env", "protect", "production", "--approver=bob"]);
    repo.write("start", "true").commit("Mend the start");
    let said = ends(&mut push_on_terminal(&dev, &repo.path), 0);
    assert!(said.contains("`swell approve r3`"), "{said}");
    assert!(last_remote_line(&said).starts_with("r3 continues"), "{said}");
}

#[test]
fn work_goes_on_after_ctrl_c() {
    require_root();
    let dev = cluster();
    let repo = launched(&dev);
    repo.write("build", "sleep 5").write("index.html", "two").commit("Change the page");

    let (mut push, mut terminal) = push_until(&dev, &repo, "b2: building");
    push.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
    let mut rest = String::new();
    terminal.read_to_string(&mut rest).unwrap();
    assert!(!push.wait().unwrap().success() && !rest.contains("deployed"), "{rest}");

    assert_serves(&dev, "web.shop.production", "two");
    let said = ends(&mut push_on_terminal(&dev, &repo.path), 0);
    assert!(said.contains("Everything up-to-date"), "{said}");
}

#[test]
fn push_is_not_held_without_a_terminal_nor_by_a_server_that_stops() {
    require_root();
    let mut dev = cluster();
    let repo = launched(&dev);
    let url = format!("http://ada:{}@{}/git/shop", dev.token("developer"), dev.api);

    repo.write("build", "sleep 600").commit("Build slowly");
    let said = repo.git(&["push", &url, "trunk"]);
    assert!(said.contains("will build trunk") && !said.contains("Ctrl-C"), "{said}");
    repo.commit("Once more");
    let said = ends(push_on_terminal(&dev, &repo.path).args(["-o", "detach"]), 0);
    assert!(said.contains("will build trunk") && !said.contains("Ctrl-C"), "{said}");

    repo.commit("And again");
    let (mut push, mut terminal) = push_until(&dev, &repo, ": building");
    dev.stop();
    let mut rest = String::new();
    terminal.read_to_string(&mut rest).unwrap();
    assert!(push.wait().unwrap().success() && rest.contains("this server is stopping"), "{rest}");
}
