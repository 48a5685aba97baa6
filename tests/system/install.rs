//! `swell setup` and `swell join`, on machines with a real systemd.

mod full;
pub mod host;

use std::net::TcpListener;

use self::host::Host;
use crate::{harness::require_root, network};

const SETUP: &str = "SUDO_USER=ada swell setup";

#[test]
fn setup_checks_first_continues_after_a_kill_and_then_changes_nothing() {
    require_root();
    network::enter();
    let host = Host::boot("one", 1);

    let web_server = host.network.run(|| TcpListener::bind("0.0.0.0:80").unwrap());
    host.refuses(SETUP, "port 80: another program listens there");
    host.sh("test ! -e /etc/swell");
    drop(web_server);

    // By this step, the cluster is founded.
    host.refuses(
        &format!("SWELL_CRASH_AT=install::step:10 {SETUP} --email ops@example.com"),
        "founded",
    );
    assert!(host.sh(&format!("umask 077; {SETUP}")).contains("swell launch"));
    assert!(host.as_ada("swell whoami").starts_with("admin:ada "));
    assert!(host.as_ada("swell cert authority show").contains("ops@example.com"));
    assert!(host.as_ada("swell env show production").contains("one"));
    assert_eq!(host.items("fleet ls")[0]["address"], "10.77.1.1");
    assert_eq!(host.items("runner ls")[0]["state"], "ready");
    assert_eq!(host.items("gateway ls")[0]["state"], "connected");

    host.sh("swell registry rm docker.io");
    let state = || [host.fingerprint(), host.sh("swell --json token ls; swell registry ls")];
    let before = state();
    host.sh(SETUP);
    host.refuses("swell setup --name other", "--name needs `name = \"other\"`");
    assert_eq!(state(), before);
}
