//! Destroys the only machine under writes, and brings everything back on a new one. No machine
//! reaches a registry.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    time::{Duration, Instant},
};

use serde_json::Value;
use swell_system::clock::unix_ms;

use super::seaweed::{CREDENTIALS, Seaweed};
use crate::{
    data::{
        bank::{FILE, POSTGRES, PROGRAM},
        teller::Teller,
    },
    harness::{copy, require_root, text},
    install::host::{Host, wait_until},
    network, test_images,
};

const DOMAIN: &str = "bank.example.com";
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The rows of this time before the loss may be missing.
const LOST_MAX: Duration = Duration::from_secs(60);

const LAUNCH: &str = "cp -r /mnt/share/shop .; cd shop
    SECRET_DB_PASSWORD=correct-horse-battery swell launch --domain bank.example.com --yes";

/// A directory that every machine has at `/mnt/share`, and a destination.
struct World {
    share: tempfile::TempDir,
    /// The location of the destination, with its flags and with the recovery key.
    destination: String,
}

impl World {
    fn new(destination: &str) -> Self {
        let share = tempfile::tempdir().unwrap();
        fs::set_permissions(&share, fs::Permissions::from_mode(0o755)).unwrap();
        fs::write(share.path().join("credentials"), CREDENTIALS).unwrap();
        Self { share, destination: format!("{destination} --key /mnt/share/key") }
    }

    fn boot(&self, name: &str, number: u8) -> Host {
        let host = Host::boot_with_share(name, number, self.share.path());
        // A debug build of the S3 client panics on a machine that trusts no authority at all.
        fs::copy(AUTHORITIES, self.share.path().join("authorities")).unwrap();
        host.sh(&format!("install -D -m 644 /mnt/share/authorities {AUTHORITIES}"));
        host
    }

    /// Sets up the first machine, and launches the bank. The image and the project are then only on
    /// that machine.
    fn launch(&self) -> Host {
        let image = self.share.path().join("image");
        copy(Path::new(&test_images::layout("postgres")), &image);
        let project = self.share.path().join("shop");
        let file = format!("package.run = 'cp bank.py $OUT'\n{FILE}{POSTGRES}");
        fs::create_dir(&project).unwrap();
        fs::write(project.join("swell.toml"), file).unwrap();
        fs::write(project.join("bank.py"), PROGRAM).unwrap();

        let one = self.boot("one", 1);
        let destination = &self.destination;
        show(&one, &format!("SUDO_USER=ada swell setup --no-acme --destination {destination}"));
        one.sh("swell image import /mnt/share/image --name postgres");
        one.as_ada(LAUNCH);
        fs::remove_dir_all(image).unwrap();
        fs::remove_dir_all(project).unwrap();
        wait_until_safe(&one);
        one
    }

    fn restore_line(&self, flags: &str) -> String {
        format!("SUDO_USER=ada swell setup --restore {} {flags}", self.destination)
    }

    /// Tells the whole story. `meanwhile` runs while the first machine serves its users, and
    /// returns further flags for the restore.
    fn lose_and_restore(&self, meanwhile: impl FnOnce(&Host) -> String) {
        let one = self.launch();
        let teller = teller_of(&one);
        teller.get("create");
        teller.get("upload/photo");
        show(&one, "swell data snapshot shop");
        wait_until_safe(&one);

        // All rows are newer than the only snapshot of the database.
        let users = teller.start_users();
        teller.wait_for_transfers(100);
        let flags = meanwhile(&one);
        let promised = teller.confirmed();
        let noted_at = Instant::now();
        wait_until("a minute has passed", || noted_at.elapsed() >= LOST_MAX);
        drop(one);
        users.stop();

        let two = self.boot("two", 2);
        two.sh("swell backup keygen /root/wrong");
        let restore = self.restore_line(&flags);
        two.refuses(&restore.replace("/mnt/share/key", "/root/wrong"), "key does not open");
        two.sh("test ! -e /etc/swell; test ! -e /var/lib/swell/server");
        if !flags.is_empty() {
            two.refuses(&self.restore_line(""), "--generation");
        }
        show(&two, &restore);

        let restored = teller_of(&two);
        restored.assert_has(&promised);
        assert_eq!(restored.get("uploads"), "photo");
        println!("{} transfers are lost", (&teller.confirmed() - &restored.books()).len());
        restored.get("sql/create table notes as select 1");
        show(&two, "swell data snapshot shop+db; swell status");
        wait_until_safe(&two);
    }
}

/// Runs `script`, and shows all that it prints.
#[track_caller]
fn show(host: &Host, script: &str) {
    let output = host.try_sh(&format!("exec 2>&1; {script}"));
    let said = format!("# {script}\n{}", text(&output.stdout));
    assert!(output.status.success(), "{said}");
    println!("{said}");
}

fn teller_of(host: &Host) -> Teller {
    Teller::new((host.network.address, 80).into(), DOMAIN)
}

/// Waits until the destination has the newest snapshots of the uploads and the database.
#[track_caller]
fn wait_until_safe(host: &Host) {
    wait_until("the destination has both volumes", || {
        let volumes = host.items("data ls");
        volumes.iter().filter(|volume| volume["newest"]["safe_until"].is_u64()).count() == 2
    });
}

#[test]
fn lost_machine_comes_back_from_seaweedfs_with_all_rows_but_the_last_minute() {
    require_root();
    network::enter();
    let seaweed = Seaweed::start();
    let bucket = format!("s3://swell/bank --endpoint {}", seaweed.endpoint);
    let world = World::new(&format!("{bucket} --credentials /mnt/share/credentials"));
    world.lose_and_restore(|_| String::new());
}

#[test]
fn lost_machine_comes_back_from_a_directory_that_a_careless_drill_has_used() {
    require_root();
    network::enter();
    let world = World::new("/mnt/share/backups");
    world.lose_and_restore(|one| {
        let created_by = unix_ms();
        wait_until("the destination has the tables", || {
            let volumes = one.items("data ls shop+db");
            volumes[0]["safe_until"].as_u64() >= Some(created_by)
        });

        let drill = world.boot("drill", 3);
        show(&drill, &world.restore_line(""));
        let teller = teller_of(&drill);
        teller.get("upload/drill");
        teller.get("sql/drop table accounts");
        show(&drill, "swell data rm shop --yes; swell data rm shop+db --yes");
        wait_until_safe(&drill);
        drill.refuses("swell backup destination prune --yes", "within the last minute");

        let status: Value = one.sh("swell --json backup destination show").parse().unwrap();
        format!("--generation {}", status["destination"]["generation"])
    });
}
