//! The servers of `swell dev`: their directories and addresses, and how they form one cluster.

use std::{net::SocketAddr, path::Path};

use anyhow::{Context as _, Result, ensure};
use swell_security::ServerIdentity;
use tokio::process::Command;

use super::member::MemberOptions;

/// The options of the `wanted` servers below `data`. Additional servers from an earlier run are
/// included, because the others may need their votes. Each server uses two ports, counting up from
/// `listen`. A single server uses any free port as its peer port.
pub fn members(data: &Path, listen: SocketAddr, wanted: u16) -> Result<Vec<MemberOptions>> {
    let name =
        |place: u16| if place == 0 { "server".to_owned() } else { format!("server-{}", place + 1) };
    let count =
        (wanted..u16::MAX).find(|place| !data.join(name(*place)).exists()).unwrap_or(wanted);
    let at = |offset: u16| {
        let port = listen
            .port()
            .checked_add(offset)
            .context("the port of --listen is too high for so many servers")?;
        anyhow::Ok(SocketAddr::new(listen.ip(), port))
    };

    let member = |place: u16| {
        Ok(MemberOptions {
            data: data.join(name(place)),
            name: name(place).parse()?,
            host: "localhost".to_owned(),
            listen: at(2 * place)?,
            advertise: None,
            peer_listen: if count == 1 {
                SocketAddr::new(listen.ip(), 0)
            } else {
                at(2 * place + 1)?
            },
            peer_advertise: None,
        })
    };
    (0..count).map(member).collect()
}

/// Whether `server` has founded or joined the cluster.
pub fn is_member(server: &MemberOptions) -> Result<bool> {
    Ok(ServerIdentity::load(&server.data)?.is_some())
}

/// Founds the cluster with its `first` server.
pub async fn found(program: &Path, first: &MemberOptions) -> Result<()> {
    let data = format!("--data={}", first.data.display());
    let listen = format!("--listen={}", first.listen);
    cluster(program, &["init", "--name", first.name.as_str(), &data, &listen]).await.map(drop)
}

/// Asks the running server `first` for a token with which another server can join.
pub async fn join_token(program: &Path, first: &MemberOptions) -> Result<String> {
    let address = format!("--addr=http://{}", first.listen);
    let file = format!("--token-file={}/tokens/admin", first.data.display());
    cluster(program, &["token", "--role=server", &address, &file]).await
}

/// Runs `swell cluster` without this user's settings, and returns its output.
async fn cluster(program: &Path, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    command.arg("cluster").args(arguments).arg("--config=/dev/null").env_clear().kill_on_drop(true);
    let output = command.output().await.context("failed to start this program again")?;
    ensure!(
        output.status.success(),
        "failed to set up the servers: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
