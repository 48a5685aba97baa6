//! Images of nginx, PostgreSQL and Redis that behave as the official ones do. `tests/images/` has
//! their recipes.

use std::{path::Path, process::Command};

use crate::client::Client;

/// The OCI layout of `nginx`, `postgres` or `redis`, with the tag `latest`. Tests share it, so copy
/// it before you change it.
pub fn layout(name: &str) -> String {
    let script =
        Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("tests/images/make.sh");
    let made = Command::new(script).arg(name).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    String::from_utf8(made.stdout).unwrap().trim().to_owned()
}

/// Imports the image under its name.
pub fn import(client: &Client, name: &str) {
    client.ok(&["image", "import", &layout(name), "--name", name]);
}
