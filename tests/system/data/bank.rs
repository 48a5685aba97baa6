//! A cluster that runs the bank as the pipeline `shop`. Its service `web` keeps uploads, and all
//! databases but SQLite are the accessory `shop+db`.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU8, Ordering},
    thread,
    time::Duration,
};

use jiff::Timestamp;
use serde_json::Value;

use super::teller::Teller;
use crate::{client::text, site::Site, test_images};

/// The parts of the pipeline file that continue [`FILE`].
pub const POSTGRES: &str = include_str!("postgres.toml");
pub const MARIADB: &str = include_str!("mariadb.toml");
pub const REDIS: &str = include_str!("redis.toml");
pub const SQLITE: &str = include_str!("sqlite.toml");

pub const FILE: &str = include_str!("bank.toml");
pub const PROGRAM: &str = include_str!("bank.py");

pub struct Bank {
    pub site: Site,
    pub teller: Teller,
    /// The pipeline or accessory whose data has the accounts.
    pub database: &'static str,
    releases: AtomicU8,
}

impl Bank {
    /// Deploys the bank with `database`, and creates its accounts after the first snapshots.
    pub fn open(site: Site, database: &str) -> Self {
        for image in ["postgres", "redis"] {
            if database.contains(&format!("image = \"{image}\"")) {
                test_images::import(&site, image);
            }
        }
        let bank = Self {
            teller: Teller::new(site.gateway, "web.shop.production"),
            site,
            database: if database.contains("[accessory.db]") { "shop+db" } else { "shop" },
            releases: AtomicU8::new(0),
        };

        fs::create_dir(bank.path("out")).unwrap();
        fs::write(bank.path("out/bank.py"), PROGRAM).unwrap();
        fs::write(bank.path("out/mariadb.sh"), include_str!("mariadb.sh")).unwrap();
        fs::write(bank.path("password"), "correct-horse-battery").unwrap();
        bank.swell("repo create shop");
        bank.swell("pipeline create shop --repo shop");
        bank.swell("secret set shop/db_password --file password");
        bank.deploy(database);

        bank.wait_until_saved("shop");
        bank.wait_until_saved(bank.database);
        bank.teller.get("create");
        bank
    }

    /// Deploys a release with `database`, and returns the id of its rollout.
    #[track_caller]
    pub fn deploy(&self, database: &str) -> String {
        self.push(database);
        self.swell("deploy shop --env production");
        self.site.ended_rollout("shop", 0)["id"].as_str().unwrap().to_owned()
    }

    /// Makes a release with `database`.
    #[track_caller]
    pub fn push(&self, database: &str) {
        let number = self.releases.fetch_add(1, Ordering::Relaxed) + 1;
        let mut file = format!("{FILE}{database}");
        if file.contains("[task.migrate]") {
            file = file.replace("[deploy.production]", "[deploy.production]\nbefore = 'migrate'");
        }
        fs::write(self.path("swell.toml"), file).unwrap();
        self.swell(&format!("artifact push shop out --file=swell.toml --commit={number:040x}"));
    }

    /// A file in the directory in which commands run.
    pub fn path(&self, name: &str) -> PathBuf {
        self.site.folder.path().join(name)
    }

    /// Runs a command whose arguments contain no spaces, and shows it with its output. Returns that
    /// output, as an error if the command has failed.
    pub fn try_swell(&self, line: &str) -> Result<String, String> {
        let output = self.site.swell(&Vec::from_iter(line.split(' ')));
        let said = text(&output.stderr) + &text(&output.stdout);
        println!("{:.0} $ swell {line}\n{said}", Timestamp::now());
        if output.status.success() { Ok(said) } else { Err(said) }
    }

    #[track_caller]
    pub fn swell(&self, line: &str) -> String {
        self.try_swell(line).expect(line)
    }

    /// Asserts that a command fails, and that its output contains `part`.
    #[track_caller]
    pub fn assert_refused(&self, line: &str, part: &str) {
        let said = self.try_swell(line).expect_err(line);
        assert!(said.contains(part), "`{part}` is not in: {said}");
    }

    /// Creates the recovery key `key`, and sends backups to `folder`.
    pub fn set_destination(&self, folder: &Path) {
        self.swell("backup keygen key");
        self.swell(&format!("backup destination set {} --to key.pub", folder.display()));
    }

    /// The path of the volume of `pipeline` in the API. Waits until it has one.
    #[track_caller]
    pub fn volume_path(&self, pipeline: &str) -> String {
        let mut id = None;
        self.site.wait_until(&format!("{pipeline} has a volume"), |client| {
            let volumes = client.get("/v1/volumes");
            let mut all = volumes["items"].as_array().unwrap().iter();
            id = all.find(|it| it["pipeline"] == pipeline).map(|it| it["id"].clone());
            id.is_some()
        });
        format!("/v1/volumes/{pipeline}/production/{}", id.unwrap().as_str().unwrap())
    }

    #[track_caller]
    pub fn volume(&self, pipeline: &str) -> Value {
        self.site.get(&self.volume_path(pipeline))
    }

    /// The target that has the data of `pipeline`.
    pub fn home(&self, pipeline: &str) -> String {
        self.volume(pipeline)["target"].as_str().unwrap().to_owned()
    }

    /// A target that does not have the data of `pipeline`.
    pub fn other_target(&self, pipeline: &str) -> String {
        let home = self.home(pipeline);
        self.site.targets.keys().find(|target| **target != home).unwrap().clone()
    }

    /// The directory with all data of services on `target`.
    pub fn disk_of(site: &Site, target: &str) -> PathBuf {
        site.data().join("services").join(target)
    }

    /// The directory with the data of `pipeline` on `target`.
    pub fn data_on(&self, target: &str, pipeline: &str) -> PathBuf {
        Self::disk_of(&self.site, target).join(format!("{pipeline}~production"))
    }

    /// Takes a snapshot, and returns its number.
    #[track_caller]
    pub fn snapshot(&self, pipeline: &str) -> u64 {
        self.swell(&format!("data snapshot {pipeline}"));
        self.volume(pipeline)["newest"]["number"].as_u64().unwrap()
    }

    /// Moves the data of `pipeline` to another target.
    #[track_caller]
    pub fn move_away(&self, pipeline: &str) {
        let to = self.other_target(pipeline);
        self.swell(&format!("data move {pipeline} --to {to}"));
        self.assert_only_copy_in_use(pipeline, &to);
    }

    /// Asserts that processes use the data of `pipeline` on `target`, and on no other.
    #[track_caller]
    pub fn assert_only_copy_in_use(&self, pipeline: &str, target: &str) {
        let mut mounts = String::new();
        for process in fs::read_dir("/proc").unwrap().flatten() {
            mounts += &fs::read_to_string(process.path().join("mountinfo")).unwrap_or_default();
        }
        let is_used = |target: &&str| {
            mounts.contains(&format!("{}/", self.data_on(target, pipeline).display()))
        };
        let used = self.site.targets.keys().map(String::as_str).filter(is_used);
        assert_eq!(Vec::from_iter(used), [target]);
    }

    /// Waits for the snapshot that follows the first start, a restore or a move.
    #[track_caller]
    pub fn wait_until_saved(&self, pipeline: &str) {
        self.site.wait_until(&format!("{pipeline} has a snapshot of its present data"), |_| {
            let volume = self.volume(pipeline);
            assert_eq!(volume["failure"], Value::Null);
            let since = volume["transfer"]["since"].as_u64().unwrap_or(0);
            volume["exempt"] == true || volume["newest"]["at"].as_u64() >= Some(since)
        });
    }

    /// Waits until the destination has the newest snapshot of `pipeline`.
    #[track_caller]
    pub fn wait_until_safe(&self, pipeline: &str) {
        self.site.wait_until(&format!("the destination has the data of {pipeline}"), |_| {
            self.volume(pipeline)["newest"]["safe_until"].is_u64()
        });
    }

    /// The kinds of the present conditions.
    pub fn conditions(&self) -> BTreeSet<String> {
        let conditions = self.site.get("/v1/conditions");
        let all = conditions["items"].as_array().unwrap().iter();
        all.map(|condition| condition["kind"].as_str().unwrap().to_owned()).collect()
    }

    /// Waits for a condition of `kind`, and returns the status.
    #[track_caller]
    pub fn wait_for_condition(&self, kind: &str) -> String {
        self.site.wait_until(&format!("{kind} begins"), |_| self.conditions().contains(kind));
        self.swell("status")
    }

    /// Drops a table of PostgreSQL, restores the moment before that, and undoes the restore.
    #[track_caller]
    pub fn restore_to_a_moment_and_undo(&self) {
        let has_notes = || self.teller.get("sql/select to_regclass('notes')") == "notes";
        self.teller.get("sql/create table notes as select 1");
        let at_moment = self.teller.transfer_some();
        // Times count in milliseconds, so no transfer may end in the same one.
        thread::sleep(Duration::from_millis(5));
        let moment = Timestamp::now();
        thread::sleep(Duration::from_millis(5));
        self.teller.transfer_some();
        self.teller.get("sql/drop table notes");
        let at_end = self.teller.transfer_some();

        self.swell(&format!("data restore shop+db --at {moment:.3} --yes"));
        assert_eq!(self.teller.books(), at_moment);
        assert!(has_notes());

        self.swell("data restore shop+db --undo --yes");
        assert_eq!(self.teller.books(), at_end);
        assert!(!has_notes());
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        if thread::panicking() {
            for pipeline in BTreeSet::from(["shop", self.database]) {
                self.try_swell(&format!("data show {pipeline}")).ok();
                self.try_swell(&format!("logs {pipeline} --tail 20")).ok();
            }
            self.try_swell("status").ok();
        }
    }
}
