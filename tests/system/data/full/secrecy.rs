//! Attacks snapshots from outside, and the target from inside a data directory.

use std::{
    fs::{self, File},
    os::unix::fs::{MetadataExt as _, symlink},
    path::Path,
    process::Command,
};

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use reqwest::{
    Method,
    header::{AUTHORIZATION, HeaderMap},
};
use swell_security::Identity;
use swell_values::digest::Digest;
use tar::{Builder, EntryType, Header};
use walkdir::WalkDir;

use crate::{
    client::text,
    data::bank::{Bank, POSTGRES, SQLITE},
    identities,
    site::Site,
};

const MARKER: &str = "marker-of-a-customer";

/// The files at or below `path` that contain [`MARKER`].
fn files_with_marker(path: &Path) -> String {
    assert!(path.exists(), "{} does not exist", path.display());
    text(&Command::new("grep").args(["-rlF", MARKER]).arg(path).output().unwrap().stdout)
}

/// Sends a request with the certificate of `target`, and returns the status and the body.
fn ask_as(bank: &Bank, target: &str, method: Method, path: &str, body: &[u8]) -> String {
    let identity = Identity::load(&bank.site.servers.data(target)).unwrap().unwrap();
    identities::ask(identity.client_config(), bank.site.api, method, path, |request| {
        request.body(body.to_vec())
    })
}

/// The requests of people that read or delete the snapshot `number` of the database.
fn attacks_on(bank: &Bank, number: u64) -> [(Method, String); 3] {
    let snapshots = format!("{}/snapshots", bank.volume_path("shop+db"));
    [
        (Method::GET, format!("{snapshots}/{number}/content")),
        (Method::DELETE, format!("{snapshots}/{number}")),
        (Method::DELETE, snapshots),
    ]
}

fn assert_people_are_refused(bank: &Bank, number: u64) {
    bank.swell("team create other --owner eve --all-envs");
    for (name, role, expected) in [("eve", "member", 404), ("vic", "viewer", 403)] {
        let token = bank.site.create_token(&[name, "--role", role]);
        let header = (AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
        for (method, path) in attacks_on(bank, number) {
            let headers = HeaderMap::from_iter([header.clone()]);
            let answer = bank.site.request(method, &path, |request| request.headers(headers));
            let (status, body) = answer.unwrap();
            assert_eq!(status, expected, "{name} at {path}: {body}");
        }
    }
}

fn assert_targets_are_refused(bank: &Bank, number: u64) {
    let home = bank.home("shop+db");
    let stranger = bank.other_target("shop+db");
    for target in [&home, &stranger] {
        for (method, path) in attacks_on(bank, number) {
            let said = ask_as(bank, target, method, &path, &[]);
            assert!(said.starts_with("403") || said.starts_with("404"), "{target}, {path}: {said}");
        }
    }

    let volume = bank.volume_path("shop+db").replace("/v1/", "/v1/agents/");
    let objects = WalkDir::new(bank.site.servers.data(1).join("content/objects")).min_depth(2);
    let fetch = |target: &str, digest: &Digest| {
        let body = rmp_serde::to_vec(digest).unwrap();
        ask_as(bank, target, Method::POST, &format!("{volume}/get"), &body).starts_with("200")
    };
    // The newest objects are the volume's, since its WAL is written all the time. Even its home
    // gets none of them while it stages nothing.
    let mut files = Vec::from_iter(objects.into_iter().flatten());
    files.sort_by_key(|file| file.metadata().unwrap().modified().unwrap());
    let newest = files.iter().rev().take(10);
    let digests = Vec::from_iter(newest.map(|file| Digest::of(&fs::read(file.path()).unwrap())));
    assert!(
        ask_as(bank, &home, Method::POST, &format!("{volume}/spec"), &[0xc0]).starts_with("200")
    );
    for digest in &digests {
        assert!(!fetch(&home, digest));
        assert!(!fetch(&stranger, digest));
    }
    let chunk = digests[0];

    let own = bank.volume_path("shop").replace("/v1/", "/v1/agents/");
    let body = rmp_serde::to_vec(&chunk).unwrap();
    for (method, path) in [
        (Method::POST, format!("{volume}/spec")),
        (Method::POST, format!("{volume}/secrets")),
        (Method::POST, format!("{own}/get")),
        (Method::GET, format!("/v1/artifacts/{chunk}/content")),
        (Method::GET, format!("/v1/blobs/{chunk}")),
    ] {
        let said = ask_as(bank, &stranger, method, &path, &body);
        assert!(said.starts_with("40"), "{path}: {said}");
    }
}

#[test]
fn snapshots_are_encrypted_and_only_their_team_and_the_recovery_key_reach_them() {
    let bank = Bank::open(Site::start(2), POSTGRES);
    let destination = bank.path("destination");
    bank.set_destination(&destination);
    bank.teller.get(&format!("sql/create table notes as select '{MARKER}'::text"));
    bank.teller.get(&format!("upload/{MARKER}"));
    bank.snapshot("shop");
    let number = bank.snapshot("shop+db");
    bank.wait_until_safe("shop");
    bank.wait_until_safe("shop+db");

    assert_eq!(files_with_marker(&bank.site.servers.data(1).join("content")), "");
    assert_eq!(files_with_marker(&destination), "");
    assert_people_are_refused(&bank, number);
    assert_targets_are_refused(&bank, number);
    bank.swell(&format!("data export shop+db db.tar --snapshot {number}"));
    assert_ne!(files_with_marker(&bank.path("db.tar")), "");
    assert!(bank.site.get("/v1/events?only=audit&limit=500").to_string().contains("data.exported"));

    // The key and the destination are enough.
    bank.swell("backup keygen wrong");
    bank.site.servers.kill(1);
    let extract = format!("backup extract {} --into plain", destination.display());
    bank.assert_refused(&format!("{extract} --key wrong"), "key");
    assert!(!bank.path("plain").exists());
    bank.swell(&format!("{extract} --key key"));
    let found = files_with_marker(&bank.path("plain"));
    assert!(found.contains(&format!("/uploads/{MARKER}")), "{found}");
    assert!(found.contains("/pg/base/"), "{found}");
}

/// A tar file with a link to `outside`, and then an entry of `kind` whose name is not checked.
fn write_hostile_tar(file: &Path, outside: &Path, name: &str, kind: EntryType) {
    let header = |kind| {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o666);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        header
    };
    let mut tar = Builder::new(File::create(file).unwrap());
    tar.append_link(&mut header(EntryType::Symlink), "uploads/out", outside).unwrap();

    let mut last = header(kind);
    last.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    match kind {
        EntryType::Link => last.set_link_name("uploads/out/secret").unwrap(),
        EntryType::Char => {
            last.set_device_major(1).unwrap();
            last.set_device_minor(5).unwrap();
        }
        _ => {}
    }
    last.set_cksum();
    tar.append(&last, &[][..]).unwrap();
    tar.finish().unwrap();
}

#[test]
fn links_and_devices_in_a_data_directory_reach_nothing_outside_it() {
    let bank = Bank::open(Site::start(2), SQLITE);
    let outside = bank.path("outside");
    let secret = outside.join("secret");
    fs::create_dir(&outside).unwrap();
    fs::write(&secret, MARKER).unwrap();
    // Every change of a file's content, owner, mode or number of names changes its ctime.
    let times = || {
        let found = [&outside, &secret].map(|path| path.metadata().unwrap());
        found.map(|found| (found.ctime(), found.ctime_nsec()))
    };
    let untouched = times();
    let uploads = || bank.data_on(&bank.home("shop"), "shop").join("uploads");
    let assert_harmless = || {
        assert_eq!(times(), untouched);
        assert!(!uploads().join("zero").exists(), "a device was created");
        assert_eq!(files_with_marker(&bank.site.data().join("services")), "");
    };

    symlink(&outside, uploads().join("folder")).unwrap();
    symlink(&secret, uploads().join("file")).unwrap();
    // Reading either of these would never end.
    mknod(&uploads().join("zero"), SFlag::S_IFCHR, Mode::S_IRWXU, makedev(1, 5)).unwrap();
    mknod(&uploads().join("pipe"), SFlag::S_IFIFO, Mode::S_IRWXU, 0).unwrap();
    let books = bank.teller.transfer_some();
    bank.snapshot("shop");
    bank.swell("data export shop shop.tar");
    assert_eq!(files_with_marker(&bank.path("shop.tar")), "");
    bank.move_away("shop");
    assert_eq!(bank.teller.books(), books);
    assert_eq!(fs::read_link(uploads().join("file")).unwrap(), secret);
    assert_harmless();

    let upward = format!("uploads/{}{}/new", "../".repeat(12), outside.display());
    for (name, kind) in [
        ("uploads/out/secret", EntryType::Regular),
        ("uploads/out/new", EntryType::Directory),
        ("uploads/hard", EntryType::Link),
        ("uploads/zero", EntryType::Char),
        (&upward, EntryType::Regular),
    ] {
        write_hostile_tar(&bank.path("hostile.tar"), &outside, name, kind);
        // The file may be refused, or be imported without its last entry.
        if let Err(said) = bank.try_swell("data import shop hostile.tar --yes") {
            assert!(said.contains("uploads/"), "{said}");
        }
        assert_harmless();
    }
}
