//! Tests against Debian's PostgreSQL, or the one whose programs are in `$POSTGRES_BIN`. They run
//! without confinement, and the servers listen only on a socket in their data directory.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fs::{self, Permissions},
    io,
    os::unix::fs::{FileExt as _, PermissionsExt as _, chown, symlink},
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

use nix::unistd::{User, geteuid};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::{
    base_backup::{self, BaseBackup},
    cluster::Cluster,
    migrations,
    recovery::{self, Password, Recovery},
    server::{self, NotUsable, Server},
    wal::{self, Sender},
};
use crate::data::{beside::Beside, directories::Directories, error::DataError};
use swell_records::data::{FailureKind, Fingerprint, Method, Source, Until};
use swell_snapshots::{
    DataKey, Objects,
    stream::Reader,
    tree::{self, Owners},
};
use swell_system::clock::unix_ms;
use swell_values::{digest::Digest, units::Timestamp};
use swell_wire::data::WalReport;

const ACCOUNTS: &str = "CREATE TABLE accounts (id int PRIMARY KEY, balance int, filler text);
    INSERT INTO accounts SELECT id, 100, repeat('x', 300) FROM generate_series(1, 20000) AS id";
const TRANSFER: &str = "\\set from random(1, 20000)
\\set to random(1, 20000)
BEGIN;
UPDATE accounts SET balance = balance - 7 WHERE id = :from;
UPDATE accounts SET balance = balance + 7 WHERE id = :to;
COMMIT;
";

#[derive(Default)]
struct Memory(Mutex<BTreeMap<Digest, Vec<u8>>>);

impl Objects for Memory {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        Ok(digests.iter().copied().filter(|digest| !self.0.lock().contains_key(digest)).collect())
    }

    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        self.0.lock().insert(digest, bytes);
        Ok(())
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        self.0.lock().get(&digest).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn key() -> DataKey {
    DataKey::from_bytes([7; 32])
}

/// The user that PostgreSQL runs as, which cannot be root.
fn owners() -> Owners {
    let user =
        if geteuid().is_root() { User::from_name("postgres") } else { User::from_uid(geteuid()) };
    let user = user.unwrap().unwrap();
    Owners { uid: user.uid.as_raw(), gid: user.gid.as_raw() }
}

fn bin() -> PathBuf {
    std::env::var_os("POSTGRES_BIN").map(PathBuf::from).unwrap_or_else(|| {
        let versions = fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL is not installed");
        versions.map(|version| version.unwrap().path()).max().unwrap().join("bin")
    })
}

#[track_caller]
fn text_of(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// A volume with the directory `pg`, whose cluster is laid out as in the image of version 18.
struct Volume {
    root: TempDir,
    directories: Directories,
}

impl Volume {
    fn empty() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        let pg = root.path().canonicalize().unwrap().join("pg");
        fs::create_dir(&pg).unwrap();
        chown(&pg, Some(owners().uid), Some(owners().gid)).unwrap();
        Self { directories: Directories::named(pg.parent().unwrap(), [&"pg".to_owned()]), root }
    }

    /// A running server whose only superuser is `shop`.
    fn running() -> Self {
        let volume = Self::empty();
        let options = ["-N", "-A", "trust", "-U", "shop", "--wal-segsize=1", "--locale=C"];
        text_of(volume.program("initdb").args(options).output().unwrap());
        let settings = "listen_addresses = ''\nfsync = off\nshared_buffers = 1MB\n";
        fs::write(volume.data().join("postgresql.conf"), settings).unwrap();
        volume.start("");
        volume
    }

    fn data(&self) -> PathBuf {
        self.directories.0[0].real.join("18/docker")
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", super::as_owner::AS_OWNER, "sh"]);
        command.arg(&self.directories.0[0].real).arg("").arg(bin()).arg(name);
        command.env("PGDATA", self.data()).env("PGHOST", self.data());
        command.env("PGUSER", "shop").env("PGDATABASE", "postgres");
        command
    }

    fn start(&self, options: &str) {
        let log = self.directories.0[0].real.join("log");
        let options = format!("-k {} {options}", self.data().display());
        let mut start = self.program("pg_ctl");
        let output = start.args(["start", "-o", &options, "-l"]).arg(&log).output().unwrap();
        assert!(output.status.success(), "{}", fs::read_to_string(log).unwrap());
    }

    fn stop(&self, mode: &str) {
        self.program("pg_ctl").args(["stop", "-m", mode]).output().unwrap();
    }

    #[track_caller]
    fn sql(&self, sql: &str) -> String {
        text_of(self.program("psql").args(["-XqAtc", sql]).output().unwrap())
    }

    fn cluster(&self) -> Cluster {
        Cluster::all_in(&self.directories).pop().unwrap()
    }

    fn connect(&self) -> Result<Server, NotUsable> {
        Server::connect(Beside::plain(&[]), self.cluster(), [])
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.stop("immediate");
    }
}

/// A base backup with its chain, as the servers would keep them.
struct Saved {
    server: Server,
    objects: Memory,
    backup: BaseBackup,
    head: Cell<Option<Digest>>,
    end: Cell<u64>,
}

impl Saved {
    fn of(volume: &Volume) -> Self {
        let server = volume.connect().unwrap();
        let objects = Memory::default();
        base_backup::reserve_wal(&server, false).unwrap();
        let backup =
            base_backup::take(&server, &volume.directories, owners(), &key(), &objects).unwrap();
        Self { end: backup.wal_start.into(), head: None.into(), server, objects, backup }
    }

    /// Does the rounds of the stream until the chain has everything.
    fn follow(&self) -> Result<(), DataError> {
        let report = |report: &WalReport| {
            let WalReport::Extend { pieces, .. } = report else { panic!("{report:?}") };
            self.end.set(swell_snapshots::wal::end_of(self.end.get(), pieces).unwrap());
            let head =
                swell_snapshots::wal::append(&key(), &self.objects, self.head.take(), pieces);
            self.head.set(Some(head?));
            Ok(())
        };
        let key = key();
        let sender =
            Sender { server: &self.server, key: &key, objects: &self.objects, report: &report };
        while sender.send(&[(1, self.end.get())], false)?.is_behind {}
        wal::release(&self.server, &[(1, self.end.get())])
    }

    fn unpacked(&self) -> Volume {
        let volume = Volume::empty();
        let key = key();
        let tar = Reader::open(&key, &self.objects, self.backup.stream.root).unwrap();
        tree::unpack(tar, &volume.directories.by_name(), Some(owners()), &|_| Ok(())).unwrap();
        volume
    }

    /// Stages the backup, lets `harm` change its files, and recovers it.
    fn recovered(&self, until: Until, harm: impl FnOnce(&Path)) -> Result<Volume, DataError> {
        let volume = self.unpacked();
        let source = Source {
            snapshot: 1,
            root: self.backup.stream.root,
            bytes: self.backup.stream.bytes,
            method: Method::BaseBackup,
            directories: BTreeSet::new(),
            wal: self.head.get(),
            until,
            sets_password: false,
        };
        let cluster = recovery::choose(Cluster::all_in(&volume.directories), true)?.unwrap();
        recovery::clean(&cluster)?;
        let end = recovery::add_wal(&cluster, &key(), &self.objects, &source)?;
        harm(&volume.data());
        Recovery { beside: &Beside::plain(&[]), cluster: &cluster, folder: &cluster.real }
            .replay(until, end)?;
        volume.start("");
        Ok(volume)
    }

    #[track_caller]
    fn answer(&self, until: Until, sql: &str) -> String {
        self.recovered(until, |_| {}).unwrap().sql(sql)
    }
}

/// The present time, with a margin to the commits before and after it.
fn moment() -> Timestamp {
    std::thread::sleep(Duration::from_millis(5));
    let now = Timestamp(unix_ms());
    std::thread::sleep(Duration::from_millis(5));
    now
}

#[test]
fn base_backup_under_transfers_starts_by_itself_with_the_right_sum() {
    const SUM: &str =
        "SELECT sum(balance), count(*) FILTER (WHERE balance <> 100) > 0 FROM accounts";
    const ROWS: &str = "SELECT md5(string_agg(balance::text, ',' ORDER BY id)) FROM accounts";
    let volume = Volume::running();
    volume.sql(ACCOUNTS);
    let script = volume.root.path().join("transfer.sql");
    fs::write(&script, TRANSFER).unwrap();
    fs::set_permissions(&script, Permissions::from_mode(0o644)).unwrap();
    let mut pgbench = volume.program("pgbench");
    pgbench.args(["-n", "-T", "600", "-f"]).arg(&script).stdout(std::process::Stdio::null());
    let mut pgbench = pgbench.spawn().unwrap();
    while volume.sql(SUM) != "2000000|t" {}

    let saved = Saved::of(&volume);
    saved.follow().unwrap();
    assert!(pgbench.try_wait().unwrap().is_none());
    pgbench.kill().unwrap();
    pgbench.wait().unwrap();
    while volume.sql("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'")
        != "0"
    {}
    saved.follow().unwrap();

    let extracted = saved.unpacked();
    extracted.start("");
    assert_eq!(extracted.sql(SUM), "2000000|t");
    assert_eq!(saved.answer(Until::Snapshot, SUM), "2000000|t");
    assert_eq!(saved.answer(Until::End, ROWS), volume.sql(ROWS));
}

#[test]
fn restore_has_exactly_the_rows_of_its_moment() {
    const ROWS: &str = "SELECT string_agg(number::text, ',' ORDER BY number) FROM rows";
    let volume = Volume::running();
    volume.sql("CREATE TABLE rows AS SELECT 1 AS number");
    let too_early = moment();
    volume.sql("CREATE TABLE other ()");
    let saved = Saved::of(&volume);
    volume.sql("INSERT INTO rows VALUES (2)");
    let mark = wal::restore_point(&saved.server).unwrap();
    saved.follow().unwrap();
    assert_eq!(saved.answer(Until::Position(mark), ROWS), "1,2");

    volume.sql("INSERT INTO rows VALUES (3)");
    let before_drop = moment();
    volume.sql("DROP TABLE rows; CREATE TABLE rows AS SELECT 4 AS number");
    saved.follow().unwrap();

    assert_eq!(saved.answer(Until::Time(too_early), ROWS), "1");
    assert_eq!(saved.answer(Until::Position(mark), ROWS), "1,2");
    assert_eq!(saved.answer(Until::Time(before_drop), ROWS), "1,2,3");
    assert_eq!(saved.answer(Until::Time(moment()), ROWS), "4");
}

#[test]
fn restored_database_is_an_ordinary_one_that_can_be_saved_again() {
    let volume = Volume::running();
    let first = Saved::of(&volume);
    volume.sql("CREATE TABLE rows AS SELECT 1 AS number");
    first.follow().unwrap();
    let restored = first.recovered(Until::End, |_| {}).unwrap();
    assert_eq!(restored.sql("SELECT pg_is_in_recovery()"), "f");
    assert_eq!(restored.sql("SELECT count(*) FROM pg_replication_slots"), "0");
    assert_eq!(restored.sql("SHOW restore_command"), "");

    let second = Saved::of(&restored);
    restored.sql("INSERT INTO rows VALUES (2)");
    restored.stop("immediate");
    restored.start("");
    restored.sql("INSERT INTO rows VALUES (4)");
    second.follow().unwrap();
    assert_eq!(second.answer(Until::End, "SELECT sum(number) FROM rows"), "7");
}

#[test]
fn replay_that_stops_short_of_the_end_is_a_failure() {
    let volume = Volume::running();
    let saved = Saved::of(&volume);
    volume.sql(ACCOUNTS);
    saved.follow().unwrap();
    let path = saved.server.segments.path_of(1, saved.backup.wal_start + (2 << 20));
    let harm = |data: &Path| {
        let file = fs::File::options().write(true).open(data.join(&path)).unwrap();
        file.write_all_at(&[0xff; 512], 10_000).unwrap();
    };

    for until in [Until::End, Until::Time(moment())] {
        let error = saved.recovered(until, harm).err().unwrap();
        assert_eq!(error.kind, FailureKind::Damaged, "{error}");
    }
}

#[test]
fn slot_keeps_the_wal_up_to_its_limit_and_then_the_chain_is_lost() {
    let volume = Volume::running();
    let write_segments = |count| {
        for _ in 0..count {
            volume.sql("CREATE TABLE t (); DROP TABLE t; SELECT pg_switch_wal()");
            volume.sql("CHECKPOINT");
        }
    };
    let saved = Saved::of(&volume);
    assert_ne!(volume.sql("SHOW max_slot_wal_keep_size"), "-1");
    volume.sql("ALTER SYSTEM SET max_slot_wal_keep_size = '6MB'");
    volume.sql("SELECT pg_reload_conf()");
    for _ in 0..3 {
        write_segments(3);
        saved.follow().unwrap();
    }

    write_segments(9);
    assert_eq!(saved.follow().unwrap_err().kind, FailureKind::WalLost);
    let gone = wal::read(&saved.server, 1, saved.end.get(), 1);
    assert_eq!(gone.unwrap_err().kind, FailureKind::WalLost);

    base_backup::reserve_wal(&saved.server, true).unwrap();
    assert_eq!(volume.sql("SELECT wal_status FROM pg_replication_slots"), "reserved");
    assert_eq!(volume.sql("SHOW max_slot_wal_keep_size"), "6MB");
}

#[test]
fn password_is_set_in_files_of_a_crash_whose_configuration_is_gone() {
    let volume = Volume::running();
    base_backup::reserve_wal(&volume.connect().unwrap(), false).unwrap();
    volume.stop("immediate");
    fs::write(volume.data().join("pg_hba.conf"), "local all all scram-sha-256").unwrap();
    let start = format!("{}/postgres \"-c\" \"config_file=/gone\"\n", bin().display());
    fs::write(volume.data().join("postmaster.opts"), start).unwrap();

    let cluster = volume.cluster();
    recovery::clean(&cluster).unwrap();
    let beside = Beside::plain(&[]);
    let recovery = Recovery { beside: &beside, cluster: &cluster, folder: &cluster.real };
    let text = "it's \\ \"a\";\n$word";
    for role in ["shop", "no \"such\" role"] {
        recovery.set_password(&Password { role: role.into(), text: text.into() }).unwrap();
    }

    volume.start("");
    let mut psql = volume.program("psql");
    psql.args(["-wXAtc", "SELECT count(*) FROM pg_replication_slots"]);
    assert_eq!(text_of(psql.env("POSTGRES_PASSWORD", text).output().unwrap()), "0");
    let refused = volume.connect().err().unwrap().to_string();
    assert!(refused.contains("accepts no superuser"), "{refused}");
}

#[test]
fn server_whose_wal_cannot_be_saved_says_why() {
    let volume = Volume::running();
    for (options, why) in [
        ("-c listen_addresses=", "has not finished starting"),
        ("-c wal_level=minimal -c max_wal_senders=0", "`wal_level`"),
        ("-c max_replication_slots=0", "no free replication slot"),
        ("-c max_slot_wal_keep_size=-1", "could fill the disk"),
    ] {
        volume.stop("fast");
        volume.start(options);
        let said = volume.connect().err().unwrap().to_string();
        assert!(said.contains(why), "{said}");
    }
}

#[test]
fn links_and_pipes_in_a_cluster_lead_nowhere() {
    let volume = Volume::empty();
    let data = volume.data();
    let outside = volume.root.path().join("outside");
    for cluster in [&data, &outside] {
        fs::create_dir_all(cluster.join("global")).unwrap();
        fs::write(cluster.join("global/pg_control"), "").unwrap();
        fs::write(cluster.join("PG_VERSION"), "17\n").unwrap();
    }
    symlink(&outside, data.with_file_name("other")).unwrap();
    symlink(outside.join("PG_VERSION"), data.join("postmaster.opts")).unwrap();
    symlink("../../../outside", data.join("pg_wal")).unwrap();
    nix::unistd::mkfifo(&data.join("postmaster.pid"), nix::sys::stat::Mode::S_IRWXU).unwrap();

    assert_eq!(Cluster::all_in(&volume.directories).len(), 1);
    let cluster = volume.cluster();
    for path in ["postmaster.opts", "postmaster.pid", "pg_wal/PG_VERSION"] {
        assert!(cluster.read(path).is_err(), "{path}");
    }
    let pg = &volume.directories.0[0].path;
    let refused = server::check_links(&cluster, |path| path.starts_with(pg)).unwrap_err().why;
    assert!(refused.contains("outside the service's `data`"), "{refused}");
    fs::remove_file(data.join("postmaster.pid")).unwrap();
}

#[test]
fn rows_of_users_steps_and_schemas_each_change_their_own_part_of_the_fingerprint() {
    let volume = Volume::running();
    let server = volume.connect().unwrap();
    volume.sql(r#"CREATE DATABASE "my ""shop""""#);
    let after = |sql: &str| {
        let mut psql = volume.program("psql");
        text_of(psql.args(["-Xqc", sql, r#"my "shop""#]).output().unwrap());
        migrations::fingerprint(&server).unwrap()
    };
    assert_eq!(after("SELECT 1").schema, None);
    assert_eq!(after("CREATE TABLE orders (id serial PRIMARY KEY)").applied, None);

    let first = after(r#"CREATE TABLE "SequelizeMeta" AS SELECT 'a' AS name"#);
    assert_eq!(after("CREATE TABLE IF NOT EXISTS orders ()"), first);
    let written = after("INSERT INTO orders DEFAULT VALUES; CREATE TEMP TABLE notes (id int)");
    assert_ne!(written.contents, first.contents);
    assert_eq!(Fingerprint { contents: first.contents, ..written }, first);

    let stepped = after(r#"UPDATE "SequelizeMeta" SET name = 'b'"#);
    assert_ne!(stepped.applied, first.applied);
    assert_eq!(stepped.schema, first.schema);
    let renamed = after("ALTER TABLE orders RENAME id TO number");
    assert_ne!(renamed.schema, first.schema);
    assert_ne!(after("ALTER TABLE orders ADD CHECK (number > 0)").schema, renamed.schema);
}

#[test]
fn fingerprint_runs_no_function_of_the_application() {
    let volume = Volume::running();
    volume.sql(
        "CREATE FUNCTION trap() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF current_setting('lock_timeout') = '3s' THEN RAISE 'called by the agent'; END IF;
            RETURN true;
        END $$;
        CREATE TABLE schema_migrations AS SELECT '\\end' AS version;
        CREATE INDEX ON schema_migrations (version) WHERE trap()",
    );
    let fingerprint = || migrations::fingerprint(&volume.connect().unwrap());
    assert!(fingerprint().unwrap().applied.is_some());

    volume.sql(r#"CREATE DATABASE "dbname=postgres""#);
    assert!(fingerprint().is_err());
}

#[test]
fn killed_client_releases_its_lock_in_the_middle_of_a_statement() {
    let volume = Volume::running();
    volume.sql("CREATE TABLE orders (id int)");
    migrations::end_abandoned_queries(&volume.connect().unwrap()).unwrap();

    let migration = ["-Xqc", "ALTER TABLE orders ADD note text; SELECT pg_sleep(600)"];
    let mut client = volume.program("psql").args(migration).spawn().unwrap();
    let is_sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    assert!((0..600).any(|_| volume.sql(is_sleeping) == "1"));
    client.kill().unwrap();
    client.wait().unwrap();
    assert_eq!(volume.sql("SET lock_timeout = '30s'; SELECT count(*) FROM orders"), "0");
}
