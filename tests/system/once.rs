//! Tests a runner that takes only one build. No virtual machine is used here: `xtask/vm/fresh.sh`
//! checks the example hook with a real one.

use std::{fs, os::unix::fs::PermissionsExt as _};

use crate::{
    harness::require_root,
    runners::{assert_built_once, push_build},
    servers::{Servers, Setup},
};

#[test]
fn runner_with_once_builds_one_of_two_builds_exits_and_is_refused_afterward() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let client = servers.at(1);
    let script = "cpu = 1\nmemory = '128MiB'\nrun = 'echo last words'";
    let [first, second] = ["shop", "blog"].map(|pipeline| push_build(&client, pipeline, script));

    let hook = client.folder.path().join("scale");
    fs::write(&hook, "#!/bin/sh\necho $* >> $0.calls\n").unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o700)).unwrap();
    let calls = || fs::read_to_string(hook.with_extension("calls")).unwrap_or_default();
    servers.add_machine(
        "host",
        &["runner", "--launcher", "--cpu=4", "--scale-hook", hook.to_str().unwrap()],
        &[],
        None,
    );
    client.wait_until("the launcher asks for two machines", |_| calls().ends_with("grow 2\n"));

    let token = servers.join_token(&["--role", "runner"]);
    let start = |name: &str, flags: &[&str]| {
        let mut runner =
            servers.command(name, &["runner", "--config=/dev/null", "--cpu=4", "--join", &token]);
        runner.args(flags);
        servers.spawn(name, runner);
    };
    start("vm", &["--once"]);
    assert!(servers.wait_exit("vm").success(), "{}", servers.log("vm"));
    assert_eq!(assert_built_once(&client, &first)["attempts"][0]["runner"], "vm");
    assert!(client.ok(&["logs", &first]).contains("last words"));
    assert!(!client.ok(&["runner", "ls"]).contains("vm"));
    assert_eq!(client.get("/v1/tokens?holder=vm")["items"][0]["state"], "revoked");
    client.wait_until("the launcher asks for one machine", |_| calls().ends_with("grow 1\n"));

    start("vm", &[]);
    client.wait_until("its key is refused", |_| servers.log("vm").contains("(unauthorized)"));
    start("other", &[]);
    assert!(!servers.wait_exit("other").success(), "its join token is used up");
    assert!(client.get(&format!("/v1/builds/{second}"))["attempts"].as_array().unwrap().is_empty());
}
