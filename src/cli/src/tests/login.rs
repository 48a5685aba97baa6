//! Where `swell login` sends a token.

use std::{fs, sync::Arc};

use super::{
    fake::{Fake, typed_with},
    leaves::fine,
};
use crate::{
    Exit, Globals,
    config::{Settings, Sources},
};

#[tokio::test]
async fn login_sends_no_token_to_server_chosen_by_project() {
    let (server, folder) = (Fake::start(fine).await, tempfile::tempdir().unwrap());
    let token = folder.path().join("token");
    fs::write(&token, "swell_admin_1").unwrap();
    fs::write(folder.path().join(".swell.toml"), format!("addr = '{}'", server.addr)).unwrap();
    let var = |name: &str| (name == "SWELL_TOKEN_FILE").then(|| token.display().to_string());
    let sources = Sources { var: &var, folder: folder.path(), system_file: &folder.path().join("none") };
    let mut login = typed_with(&server.addr, &["login"], &[]);
    Arc::get_mut(&mut login.context).unwrap().settings = Settings::from_sources(&Globals::default(), &sources).unwrap();
    let said = login.run().await;
    assert!(server.seen().is_empty(), "{said:?}");
    assert!(said.exit == Exit::Usage && said.err.contains(&format!("--addr {}", server.addr)), "{said:?}");
}
