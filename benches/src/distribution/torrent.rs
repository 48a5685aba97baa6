//! Measures the same distribution with aria2's BitTorrent. The metainfo file and the tracker follow
//! BEP 3 and BEP 23.

use std::{fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    process::Command,
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    network::{Machine, ROUTER},
    real::WAIT_MAX,
};
use crate::process::{Process, folder};

/// The usual piece length for a file of this size.
const PIECE_BYTES: usize = 256 << 10;

const PORT: u16 = 6881;

/// The seconds from starting the clients until the last of `machines` has `content`, which `origin`
/// seeds.
pub async fn spread_time(
    aria2: &Path,
    origin: &Machine,
    machines: &[Machine],
    content: &[u8],
) -> Result<f64> {
    let folder = folder()?;
    let tracker = TcpListener::bind((ROUTER, 0)).await?;
    let mut tasks = JoinSet::new();
    let root = folder.path();
    let announce = format!("http://{}/announce", tracker.local_addr()?);
    let hashes = content
        .chunks(PIECE_BYTES)
        .flat_map(|piece| digest(&SHA1_FOR_LEGACY_USE_ONLY, piece).as_ref().to_vec());
    let info = format!(
        "d6:lengthi{}e4:name7:content12:piece lengthi{PIECE_BYTES}e6:pieces",
        content.len()
    );
    let parts = [
        b"d8:announce",
        &string(announce.bytes())[..],
        b"4:info",
        info.as_bytes(),
        &string(hashes),
        b"ee",
    ];
    fs::write(root.join("torrent"), parts.concat())?;
    fs::create_dir(root.join(origin.address.to_string()))?;
    fs::write(root.join(origin.address.to_string()).join("content"), content)?;

    let peers = machines
        .iter()
        .chain([origin])
        .flat_map(|machine| [&machine.address.octets()[..], &PORT.to_be_bytes()].concat());
    let body = [b"d8:intervali5e5:peers", &string(peers)[..], b"e"].concat();
    let answer =
        [format!("HTTP/1.0 200 OK\r\ncontent-length: {}\r\n\r\n", body.len()).as_bytes(), &body]
            .concat();
    tasks.spawn(async move {
        while let Ok((mut stream, _)) = tracker.accept().await {
            if stream.read(&mut [0; 4096]).await.is_ok() {
                stream.write_all(&answer).await.ok();
            }
        }
    });
    let start = |machine: &Machine| {
        let mut command = Command::new(aria2);
        let name = machine.address.to_string();
        let flags = "--no-conf --enable-dht=false --check-integrity --seed-ratio=0 --file-allocation=none --show-console-readout=false";
        command
            .env_clear()
            .args(flags.split(' '))
            .arg(format!("--listen-port={PORT}"))
            .arg("--on-bt-download-complete=/bin/echo");
        command.arg("--dir").arg(root.join(&name)).arg("--torrent-file").arg(root.join("torrent"));
        machine.host(command.as_std_mut());
        Process::start("aria2", command, &root.join(format!("{name}.log")))
    };
    let mut seed = start(origin)?;
    seed.listens((origin.address, PORT).into()).await?;
    let began = Instant::now();
    let mut fetching = machines.iter().map(start).collect::<Result<Vec<_>>>()?;
    // The hook prints the number of files and the path of the first.
    let mut seeding = Vec::new();
    let complete = format!(" 1 {}", root.display());
    while let Some(last) = fetching.last() {
        ensure!(
            began.elapsed() < WAIT_MAX,
            "aria2 has not ended after {WAIT_MAX:?}: {}",
            last.tail()
        );
        seeding.extend(fetching.extract_if(.., |process| process.has_printed(&complete)));
        sleep(Duration::from_millis(100)).await;
    }
    Ok(began.elapsed().as_secs_f64())
}

/// A string in bencoding.
fn string(bytes: impl Iterator<Item = u8>) -> Vec<u8> {
    let bytes: Vec<u8> = bytes.collect();
    [format!("{}:", bytes.len()).into_bytes(), bytes].concat()
}
