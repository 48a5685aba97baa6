//! Answers `swell agent --status` on a socket in the data directory. It only reads the reports.

use std::{
    fs::{self, File},
    io,
    path::Path,
    time::Duration,
};

use nix::unistd::geteuid;
use tokio::{
    io::AsyncWriteExt as _,
    net::UnixListener,
    time::{sleep, timeout},
};

use crate::context::Context;
use swell_system::files::short_path;
use swell_wire::fleet::local_status::{LocalStatus, SOCKET};

const WRITE_WITHIN: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Serves until it is dropped. A failure, as on a full disk, does not stop the agent.
pub(crate) async fn serve(context: &Context) {
    while let Err(error) = answer_all(context).await {
        tracing::warn!(%error, "failed to serve the local status, trying again");
        sleep(RETRY_AFTER).await;
    }
}

async fn answer_all(context: &Context) -> io::Result<()> {
    let listener = listen(&context.data_dir)?;
    loop {
        let mut stream = listener.accept().await?.0;
        // Reports hold the output of failed services, which other users must not read.
        if ![0, geteuid().as_raw()].contains(&stream.peer_cred()?.uid()) {
            continue;
        }

        let server = context.server.borrow().clone();
        let target = context.host.info.name.clone();
        let status = LocalStatus { target, server, deployments: context.reports.newest() };
        let text = serde_json::to_vec(&status)?;
        timeout(WRITE_WITHIN, stream.write_all(&text)).await.ok();
    }
}

fn listen(data_dir: &Path) -> io::Result<UnixListener> {
    let folder = File::open(data_dir)?;
    let path = short_path(&folder, SOCKET);
    fs::remove_file(&path).ok();
    UnixListener::bind(path)
}
