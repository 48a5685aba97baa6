//! Tests `swell upgrade` with small scripts that stand in for the installed and the new program.
//! OpenSSL signs the bundles, as it does for `cargo xtask dist`.

mod full;

use std::process::Command;

use crate::harness::{SWELL, text};

const BUNDLES: &str = r#"
    bundle() (
        mkdir -p $1/bin; cd $1; printf '#!/bin/sh\n%s\n' "$3" > bin/swell; echo unit > unit
        sha256sum bin/swell unit > SHA256SUMS
        openssl pkeyutl -sign -rawin -inkey ../$2.key -in SHA256SUMS -out SHA256SUMS.sig
    )
    for key in ours theirs; do openssl genpkey -algorithm ed25519 -out $key.key; done
    openssl pkey -in ours.key -pubout -out ours.pub
    bundle old ours 'echo swell 1.9.0'; bundle new ours 'echo swell 1.10.0'; bundle broken ours 'exit 1'; bundle foreign theirs 'touch ran'
    bundle candidate ours 'echo swell 1.10.0-rc.1'
    for copy in program unit sums pipe; do cp -r new $copy; done
    cp foreign/bin/swell program/bin; echo more >> unit/unit; cp -r foreign/bin foreign/SHA256SUMS sums; rm pipe/unit; mkfifo pipe/unit
    install old/bin/swell swell
"#;

#[test]
fn upgrade_switches_only_to_a_signed_program_that_runs_and_can_go_back() {
    let folder = tempfile::tempdir().unwrap();
    assert!(
        Command::new("sh").args(["-ec", BUNDLES]).current_dir(&folder).status().unwrap().success()
    );

    for (arguments, code, expected, installed) in [
        ("--back", 1, "no upgrade to undo", "1.9.0"),
        ("foreign", 1, "not signed with the key", "1.9.0"),
        ("sums", 1, "not signed with the key", "1.9.0"),
        ("program", 1, "bin/swell in the bundle is not", "1.9.0"),
        ("unit", 1, "unit in the bundle is not", "1.9.0"),
        ("pipe", 1, "not a regular file", "1.9.0"),
        ("broken", 1, "does not run here", "1.9.0"),
        ("new", 0, "from 1.9.0 to 1.10.0", "1.10.0"),
        ("new", 0, "installed already", "1.10.0"),
        ("old", 2, "is older", "1.10.0"),
        ("candidate", 2, "is older", "1.10.0"),
        ("--back", 0, "from 1.10.0 to 1.9.0", "1.9.0"),
        ("new --json", 0, r#""to": "1.10.0""#, "1.10.0"),
        ("old --allow-older", 0, "to 1.9.0", "1.9.0"),
    ] {
        let line = format!("upgrade --program swell --public-key ours.pub {arguments}");
        let output =
            Command::new(SWELL).args(line.split(' ')).current_dir(&folder).output().unwrap();
        let said = text(&output.stdout) + &text(&output.stderr);
        assert!(
            output.status.code() == Some(code) && said.contains(expected),
            "{arguments}: {}: {said}",
            output.status
        );
        assert_eq!(
            text(&Command::new(folder.path().join("swell")).output().unwrap().stdout),
            format!("swell {installed}\n")
        );
        assert!(
            !folder.path().join("ran").exists() && !folder.path().join("swell.next").exists(),
            "{arguments}"
        );
    }
}
