//! Takes the fingerprint of a volume that is in use, without pausing its service. Blocking.

use std::{
    cell::Cell,
    collections::VecDeque,
    fs::File,
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use super::{
    beneath::{entries_of, open_file, open_folder, open_top},
    directories::Directories,
    error::DataError,
    postgres,
    schema::{Column, sqlite_columns},
    site::Site,
    sqlite::{self, Database},
};
use swell_records::data::{Fingerprint, JobReport};
use swell_values::digest::Digest;

/// The most files and directories that are looked at. Databases lie near the top, and come first.
const ENTRIES_MAX: usize = 5000;
/// The most SQLite files in one volume.
const DATABASES_MAX: usize = 32;
/// A writer can overtake the reading of a SQLite file, which then begins again.
const TRIES_MAX: usize = 3;
/// The files that SQLite keeps beside a database, and that even a reader may change.
const COMPANIONS: [&str; 3] = ["-wal", "-shm", "-journal"];

/// Reports the fingerprint before a deploy. If that fails, the deploy goes on all the same, and the
/// effect of its migration stays unknown.
pub(super) fn before_deploy(site: &Site) {
    if let Err(error) = postgres::end_abandoned_queries(site) {
        tracing::warn!(%error, "failed to make PostgreSQL end the queries of stopped clients");
    }
    let reported = fingerprint(site).and_then(|found| site.report(&JobReport::Inspected(found)));
    if let Err(error) = reported {
        tracing::warn!(%error, "failed to take a fingerprint of the data before a deploy");
    }
}

/// The fingerprint of the present directories.
pub(super) fn fingerprint(site: &Site) -> Result<Fingerprint, DataError> {
    let directories = site.directories()?;
    if let Some(fingerprint) = postgres::fingerprint(site, &directories)? {
        return Ok(fingerprint);
    }
    let mut found = of_files(&directories);
    for _ in 1..TRIES_MAX {
        site.check_wanted()?;
        found = found.or_else(|_| of_files(&directories));
    }
    Ok(found?)
}

/// The columns of the PostgreSQL or the SQLite files in the present directories, table by table.
pub(super) fn columns(site: &Site) -> Result<Vec<Column>, DataError> {
    let directories = site.directories()?;
    match postgres::columns(site, &directories)? {
        Some(columns) => Ok(columns),
        None => Ok(Search::of(&directories)?.columns),
    }
}

/// The fingerprint of directories with SQLite databases and plain files.
fn of_files(directories: &Directories) -> io::Result<Fingerprint> {
    let search = Search::of(directories)?;
    let digest = |lines: Vec<String>| Digest::of(lines.join("\0").as_bytes());
    Ok(Fingerprint {
        schema: (!search.schemas.is_empty()).then(|| digest(search.schemas)),
        applied: (!search.applied.is_empty()).then(|| digest(search.applied)),
        contents: (!search.is_incomplete).then(|| digest(search.contents)),
    })
}

/// One line for each file that counts toward a part of the fingerprint.
#[derive(Default)]
struct Search {
    schemas: Vec<String>,
    applied: Vec<String>,
    contents: Vec<String>,
    columns: Vec<Column>,
    /// Whether `contents` leaves something out.
    is_incomplete: bool,
    /// The bytes that may still be read from SQLite files.
    allowance: Cell<usize>,
}

impl Search {
    fn of(directories: &Directories) -> io::Result<Self> {
        let mut search = Self { allowance: Cell::new(sqlite::READ_BYTES_MAX), ..Self::default() };
        for directory in directories.iter() {
            search.add_directory(&open_top(&directory.real)?, &directory.name)?;
        }
        Ok(search)
    }

    fn add_directory(&mut self, top: &File, name: &str) -> io::Result<()> {
        let mut left = ENTRIES_MAX;
        let mut ahead = VecDeque::from([PathBuf::from(".")]);
        while left > 0
            && let Some(below) = ahead.pop_front()
        {
            let Ok(mut entries) = open_folder(top, &below).and_then(|it| entries_of(it, left))
            else {
                self.is_incomplete = true;
                continue;
            };
            left -= entries.len();
            entries.sort();
            for (entry, may_be_folder) in entries {
                let path = below.join(entry);
                if may_be_folder && open_folder(top, &path).is_ok() {
                    ahead.push_back(path);
                } else {
                    self.add_file(top, name, &path)?;
                }
            }
        }
        // The entries `.` and `..` count toward the limit of a listing, but are not returned.
        self.is_incomplete |= left <= 2;
        Ok(())
    }

    fn add_file(&mut self, top: &File, directory: &str, path: &Path) -> io::Result<()> {
        let path = path.to_string_lossy();
        if COMPANIONS.iter().any(|ending| path.ends_with(ending)) {
            return Ok(());
        }
        let name = format!("{directory}/{path}");
        // A link or a socket counts only by its name.
        let Ok(file) = open_file(top, &path) else {
            self.contents.push(name);
            return Ok(());
        };
        if !sqlite::is_database(&file) {
            let about = file.metadata()?;
            let changed = format!("{}.{}", about.mtime(), about.mtime_nsec());
            self.contents.push(format!("{name} {} {changed}", about.len()));
            return Ok(());
        }

        if self.schemas.len() == DATABASES_MAX {
            return Err(io::Error::other("the data has too many SQLite files to compare them"));
        }
        let wal = match open_file(top, &format!("{path}-wal")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            wal => Some(wal?),
        };
        let database = Database::open(file, wal, &self.allowance)?;
        for (table, sql) in database.tables()? {
            self.columns.extend(sqlite_columns(&name, &table, &sql));
        }
        let Fingerprint { schema, applied, contents } = database.fingerprint()?;
        let line = |digest: Digest| format!("{name} {digest}");
        self.schemas.extend(schema.map(line));
        self.applied.extend(applied.map(line));
        self.contents.extend(contents.map(line));
        self.is_incomplete |= contents.is_none();
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{
        fs,
        io::{BufRead as _, BufReader, Write as _},
        os::unix::fs::symlink,
        process::{Child, Command, Stdio},
    };

    use tempfile::TempDir;

    use super::*;

    const SHELL: &str = "import sqlite3, sys
link = sqlite3.connect(sys.argv[1], isolation_level=None)
for line in sys.stdin:
    link.executescript(line)
    print(flush=True)";

    /// A volume whose database is held open, so that its write-ahead log stays.
    struct Volume {
        root: TempDir,
        shell: Child,
    }

    impl Volume {
        fn new(sql: &str) -> Self {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir_all(root.path().join("db/below")).unwrap();
            let mut command = Command::new("python3");
            command.args(["-c", SHELL]).arg(root.path().join("db/below/shop"));
            let shell = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let mut volume = Self { root, shell };
            volume.after(sql);
            volume
        }

        fn inspect(&self) -> io::Result<Fingerprint> {
            let root = self.root.path().canonicalize().unwrap();
            of_files(&Directories::named(&root, [&"db".to_owned()]))
        }

        fn after(&mut self, sql: &str) -> Fingerprint {
            writeln!(self.shell.stdin.as_mut().unwrap(), "{sql}").unwrap();
            let mut answers = BufReader::new(self.shell.stdout.as_mut().unwrap());
            assert_eq!(answers.read_line(&mut String::new()).unwrap(), 1, "{sql}");
            self.inspect().unwrap()
        }
    }

    impl Drop for Volume {
        fn drop(&mut self) {
            self.shell.stdin = None;
            self.shell.wait().ok();
        }
    }

    fn fill(table: &str, value: &str) -> String {
        format!(
            "with recursive n(i) as (select 1 union all select i + 1 from n where i < 500) \
             insert into {table} select {value} from n;"
        )
    }

    #[test]
    fn rows_of_users_steps_and_schemas_each_change_their_own_part() {
        for mode in ["wal", "delete"] {
            let tables = "create table orders (note); create table schema_migrations (version);";
            let mut volume = Volume::new(&format!("pragma journal_mode = {mode}; {tables}"));
            volume.after(&fill("schema_migrations", "hex(randomblob(40))"));
            let first = volume.after(&fill("orders", "hex(zeroblob(3000))"));

            let idle = "create table if not exists orders (note); pragma wal_checkpoint(restart);";
            assert_eq!(volume.after(idle), first);

            // Only an overflow page holds the last character.
            let change = "update orders set note = substr(note, 2) || 'x' where rowid = 7;";
            let written = volume.after(change);
            assert_ne!(written.contents, first.contents);
            assert_eq!(Fingerprint { contents: first.contents, ..written }, first);

            let stepped = volume.after("insert into schema_migrations values ('next');");
            assert_ne!(stepped.applied, first.applied);
            assert_eq!(stepped.schema, first.schema);
            assert_ne!(volume.after("alter table orders add coupon;").schema, first.schema);
        }
    }

    #[test]
    fn user_version_is_a_list_of_steps_and_plain_files_are_contents() {
        let mut volume = Volume::new("create table orders (id primary key) without rowid;");
        assert_eq!(volume.inspect().unwrap().applied, None);
        let first = volume.after("pragma user_version = 1;");
        let second = volume.after("pragma user_version = 2;");
        assert_ne!(second.applied, first.applied);
        let third = volume.after("insert into orders values (1);");
        assert_ne!(third.contents, second.contents);

        fs::write(volume.root.path().join("db/upload"), "new").unwrap();
        assert_ne!(volume.inspect().unwrap().contents, third.contents);
    }

    #[test]
    fn link_is_not_followed_and_a_circle_of_pages_ends() {
        let other = Volume::new("create table secrets (text);");
        let volume = Volume::new("create table orders (note);");
        let before = volume.inspect().unwrap();
        symlink(other.root.path().join("db/below/shop"), volume.root.path().join("db/link"))
            .unwrap();
        symlink(other.root.path().join("db"), volume.root.path().join("db/folder")).unwrap();
        assert_eq!(volume.inspect().unwrap().schema, before.schema);

        // The first page becomes an interior page without cells, whose last child is itself.
        let mut bytes = fs::read(volume.root.path().join("db/below/shop")).unwrap();
        bytes[100..112].copy_from_slice(&[5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        fs::write(volume.root.path().join("db/circle"), bytes).unwrap();
        assert!(volume.inspect().is_err());
    }
}
