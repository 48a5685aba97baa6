//! A destination that is a directory, often a mount of another machine. Such a mount can hang or
//! vanish, and whoever controls it can plant links.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use nix::libc::{O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK};
use parking_lot::Mutex;
use swell_artifacts::store::Entry;
use swell_system::{disk_space::check_space, files::short_path};

/// The file by which a destination is known.
pub(super) const MARKER: &str = "groundswell-destination";

const ANSWER_WITHIN: Duration = Duration::from_secs(20);
const ENTRIES_MAX: usize = 1 << 20;

/// For each directory, the threads that were given up on. A thread holds the other reference until
/// it ends.
static HANGING: Mutex<BTreeMap<PathBuf, Vec<Arc<()>>>> = Mutex::new(BTreeMap::new());

/// The files below a directory. Names are paths with `/`.
pub(super) struct Directory {
    root: PathBuf,
    answer_within: Duration,
}

impl Directory {
    pub fn new(root: PathBuf) -> Self {
        Self { root, answer_within: ANSWER_WITHIN }
    }

    /// Runs `work` on a thread of its own, which is given up on if it takes too long.
    ///
    /// No call can interrupt a thread that waits for a dead NFS server. Further calls fail at once
    /// until that thread has ended. This bounds the number of such threads, and a write that ends
    /// late cannot overwrite a newer one.
    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let hangs = || io::Error::new(ErrorKind::TimedOut, "the directory does not answer");
        if self.is_hanging() {
            return Err(hangs());
        }

        let (sender, answer) = mpsc::sync_channel(1);
        let running = Arc::new(());
        let held = Arc::clone(&running);
        let root = self.root.clone();
        thread::Builder::new().name("destination".to_owned()).spawn(move || {
            let _held = held;
            sender.send(work(&root)).ok();
        })?;

        answer.recv_timeout(self.answer_within).unwrap_or_else(|error| {
            if error == RecvTimeoutError::Timeout {
                HANGING.lock().entry(self.root.clone()).or_default().push(running);
            }
            Err(hangs())
        })
    }

    fn is_hanging(&self) -> bool {
        let mut hanging = HANGING.lock();
        hanging.retain(|_, threads| threads.iter().any(|thread| Arc::strong_count(thread) > 1));
        hanging.contains_key(&self.root)
    }

    /// Runs `work` in the directory that holds `name`, with the path of `name` through it. Only the
    /// marker can be reached while there is none.
    fn at<T: Send + 'static>(
        &self,
        name: &str,
        creates: bool,
        work: impl FnOnce(&File, &Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let name = name.to_owned();
        self.run(move |root| {
            let mut folder = if name == MARKER { open_root(root)? } else { open_marked(root)? };
            let (parents, last) = name.rsplit_once('/').unwrap_or(("", &name));
            for parent in parents.split_terminator('/') {
                folder = enter(&folder, parent, creates)?;
            }
            work(&folder, &short_path(&folder, last))
        })
    }

    /// Creates the directory itself, unless it exists.
    pub fn create(&self) -> io::Result<()> {
        self.run(|root| DirBuilder::new().recursive(true).mode(0o700).create(root))
    }

    /// Whether the directory is on the file system of `other`.
    pub fn is_beside(&self, other: &Path) -> io::Result<bool> {
        let device = fs::metadata(other)?.dev();
        self.run(move |root| Ok(fs::metadata(root)?.dev() == device))
    }

    /// Fails unless `bytes` fit on the disk without its reserve, which others may need.
    pub fn check_room(&self, bytes: u64) -> io::Result<()> {
        self.run(move |root| {
            open_marked(root)?;
            check_space(root, bytes).map_err(io::Error::other)
        })
    }

    /// Writes or replaces a file atomically and durably.
    pub fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.at(name, true, move |folder, path| {
            let unfinished = path.with_added_extension(format!("{:016x}.tmp", fastrand::u64(..)));
            let mut options = File::options();
            let mut file = options.write(true).create_new(true).mode(0o600).open(&unfinished)?;
            let written = file.write_all(&bytes).and_then(|()| file.sync_all());
            written
                .and_then(|()| fs::rename(&unfinished, path))
                .inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
            folder.sync_all()
        })
    }

    /// Reads a file. The error is `InvalidData` if it has more than `bytes_max`.
    pub fn get(&self, name: &str, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.at(name, false, move |_, path| {
            let found = fs::symlink_metadata(path)?;
            if !found.is_file() || found.len() > bytes_max as u64 {
                return Err(io::Error::new(ErrorKind::InvalidData, "another file is in its place"));
            }
            let file =
                File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(path)?;
            let mut bytes = Vec::with_capacity(found.len() as usize);
            file.take(bytes_max as u64).read_to_end(&mut bytes)?;
            Ok(bytes)
        })
    }

    /// Removes a file or an empty directory, if it exists.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        or_nothing(self.at(name, false, |_, path| {
            if fs::symlink_metadata(path)?.is_dir() {
                fs::remove_dir(path)
            } else {
                fs::remove_file(path)
            }
        }))
    }

    /// Lists the names directly in `folder`.
    pub fn list(&self, folder: &str) -> io::Result<Vec<Entry>> {
        or_nothing(self.at(&format!("{folder}/."), false, |_, path| {
            let mut entries = Vec::new();
            for entry in fs::read_dir(path)?.take(ENTRIES_MAX) {
                let entry = entry?;
                let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
                let name = entry.file_name().into_string().ok();
                entries.extend(name.map(|name| Entry { name, is_folder }));
            }
            Ok(entries)
        }))
    }
}

fn or_nothing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

fn open_root(root: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(O_DIRECTORY).open(root)
}

/// Opens the directory if it has the marker. Where a mount is gone, files would otherwise seem to
/// be lost, and new ones would land on the local disk.
fn open_marked(root: &Path) -> io::Result<File> {
    let marked = open_root(root).and_then(|folder| {
        fs::symlink_metadata(short_path(&folder, MARKER))?;
        Ok(folder)
    });
    marked.map_err(|error| if error.kind() == ErrorKind::NotFound { unmarked() } else { error })
}

/// The error for a place without the marker.
pub(super) fn unmarked() -> io::Error {
    io::Error::other(format!("it has no file `{MARKER}`; check the path, and that it is mounted"))
}

/// Opens a directory in `folder`, and follows no link.
fn enter(folder: &File, name: &str, creates: bool) -> io::Result<File> {
    let path = short_path(folder, name);
    let open = || File::options().read(true).custom_flags(O_DIRECTORY | O_NOFOLLOW).open(&path);
    match open() {
        Err(error) if creates && error.kind() == ErrorKind::NotFound => {
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            folder.sync_all()?;
            open()
        }
        opened => opened,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn marked() -> (tempfile::TempDir, Directory) {
        let folder = tempfile::tempdir().unwrap();
        let directory = Directory::new(folder.path().to_owned());
        directory.put(MARKER, Vec::new()).unwrap();
        (folder, directory)
    }

    #[test]
    fn directory_without_its_marker_is_neither_written_nor_taken_for_empty() {
        let (folder, directory) = marked();
        fs::remove_file(folder.path().join(MARKER)).unwrap();
        directory.put("a/b", Vec::new()).unwrap_err();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        assert_ne!(directory.get("a/b", 9).unwrap_err().kind(), ErrorKind::NotFound);
        directory.list("a").unwrap_err();
    }

    #[test]
    fn links_lead_nowhere() {
        let (folder, directory) = marked();
        let outside = tempfile::tempdir().unwrap();
        fs::write(outside.path().join("file"), "mine").unwrap();
        symlink(outside.path(), folder.path().join("a")).unwrap();
        symlink(outside.path().join("file"), folder.path().join("b")).unwrap();

        directory.put("a/file", Vec::new()).unwrap_err();
        directory.remove("a/file").unwrap_err();
        directory.list("a").unwrap_err();
        directory.get("b", 9).unwrap_err();
        directory.put("b", Vec::new()).unwrap();
        assert_eq!(fs::read(outside.path().join("file")).unwrap(), b"mine");
    }

    #[test]
    fn call_that_hangs_is_given_up_and_blocks_the_others_until_it_ends() {
        let (folder, directory) = marked();
        let impatient = Directory { root: folder.path().to_owned(), answer_within: Duration::ZERO };
        let (release, released) = mpsc::sync_channel::<()>(0);
        let hung = impatient.run(move |_| Ok(released.recv().is_ok()));
        assert_eq!(hung.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(directory.list("a").unwrap_err().kind(), ErrorKind::TimedOut);

        drop(release);
        while directory.is_hanging() {
            thread::yield_now();
        }
        directory.list("a").unwrap();
    }
}
