//! Tests which servers `swell login` sends a token to.

use std::{fs, sync::Arc};

use serde_json::json;

use super::{
    fake::{Fake, typed, typed_with},
    leaves::fine,
    unhealthy::answering,
};
use crate::{
    Exit, Globals,
    config::{Settings, Sources},
};

#[tokio::test]
async fn login_sends_no_token_to_server_chosen_by_project() {
    let server = Fake::start(fine).await;
    let folder = tempfile::tempdir().unwrap();
    let token = folder.path().join("token");
    fs::write(&token, "swell_admin_1").unwrap();
    fs::write(folder.path().join(".swell.toml"), format!("addr = '{}'", server.addr)).unwrap();

    let var = |name: &str| (name == "SWELL_TOKEN_FILE").then(|| token.display().to_string());
    let sources =
        Sources { var: &var, folder: folder.path(), system_file: &folder.path().join("none") };
    let mut login = typed_with(&server.addr, &["login"], &[]);
    Arc::get_mut(&mut login.context).unwrap().settings =
        Settings::from_sources(&Globals::default(), &sources).unwrap();

    let said = login.run().await;
    assert!(server.seen().is_empty(), "{said:?}");
    assert!(
        said.exit == Exit::Usage && said.err.contains(&format!("--addr {}", server.addr)),
        "{said:?}"
    );
}

#[tokio::test]
async fn link_to_the_dashboard_is_alone_on_standard_output_and_names_the_server_that_answered() {
    let server =
        answering(vec![("/v1/sign-in-links", json!({ "code": "c0de", "expires_at": 600_000 }))])
            .await;
    let servers = format!("http://127.0.0.1:9,{}", server.addr);
    let url = format!("{}/#sign-in=c0de", server.addr);
    let said = typed(&servers, &["ui"]).run().await;
    assert_eq!(said.out, format!("{url}\n"));
    assert!(said.err.contains("once, within ten minutes"), "{said:?}");
    assert!(!said.err.contains("ssh"), "{said:?}");
    let over_ssh = [("SWELL_TOKEN", "swell_developer_1"), ("SSH_CONNECTION", "a 1 b 22")];
    let said = typed_with(&servers, &["ui"], &over_ssh).run().await;
    assert!(said.err.contains("`ssh -L "), "{said:?}");
    assert_eq!(
        typed(&servers, &["ui", "--json"]).run().await.json(),
        json!({ "url": url, "expires_at": 600_000 })
    );
}
