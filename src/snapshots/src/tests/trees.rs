//! Packing and unpacking directories, also hostile ones.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use nix::unistd::{getegid, geteuid};
use tar::{EntryType, Header};
use tempfile::{TempDir, tempdir};

use super::*;
use crate::{
    is_damage,
    tree::{self, Options, Owners, Packer},
};

const NAME: &str = "var/data";
const STILL: Options<'static> = Options { is_live: false, skip: &|_| false };

fn own() -> Owners {
    Owners { uid: geteuid().as_raw(), gid: getegid().as_raw() }
}

fn pack(folder: &Path, owners: Owners, options: Options<'_>) -> io::Result<Vec<u8>> {
    let mut packer = Packer::new(Vec::new(), owners);
    packer.add(NAME, folder, options)?;
    packer.finish()
}

fn unpack_into(folder: &Path, tar: impl io::Read, owners: Option<Owners>) -> io::Result<()> {
    tree::unpack(tar, &[(NAME.to_owned(), folder.to_owned())].into(), owners, &|_| Ok(()))
}

fn unpacked(tar: &[u8], owners: Option<Owners>) -> TempDir {
    let folder = tempdir().unwrap();
    unpack_into(folder.path(), tar, owners).unwrap();
    folder
}

/// A directory with these files, each of which holds its own path.
fn folder_with(paths: &[&str]) -> TempDir {
    let folder = tempdir().unwrap();
    for path in paths {
        let file = folder.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, path).unwrap();
    }
    folder
}

fn names_in(folder: &Path) -> Vec<PathBuf> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into());
    Vec::from_iter(BTreeSet::from_iter(names))
}

/// A tar file of empty entries, each with its kind, its path and the target of its link.
fn forged(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut tar = Vec::new();
    for (kind, path, target) in entries {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(0);
        header.set_mode(0o6755);
        header.set_cksum();
        tar.extend(header.as_bytes());
    }
    [tar, vec![0; 1024]].concat()
}

#[test]
fn tree_keeps_contents_links_modes_and_times() {
    let long = format!("{}/{}\n", "d".repeat(200), "f".repeat(200));
    let from = folder_with(&["sub/tool", &long]);
    let at = |path: &str| from.path().join(path);
    let target = format!("/etc//./{}", "t".repeat(150));
    symlink(&target, at("link")).unwrap();
    fs::hard_link(at(&long), at("twin")).unwrap();
    nix::unistd::mkfifo(&at("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    for (path, mode) in [("sub/tool", 0o6751), ("sub", 0o2750), ("", 0o710)] {
        let file = File::open(at(path)).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs(1234)).unwrap();
        file.set_permissions(Permissions::from_mode(mode)).unwrap();
    }

    let to = unpacked(&pack(from.path(), own(), STILL).unwrap(), Some(own()));
    let at = |path: &str| to.path().join(path);
    assert_eq!(fs::read_to_string(at(&long)).unwrap(), long);
    assert_eq!(fs::read_link(at("link")).unwrap().as_os_str(), target.as_str());
    assert_eq!(at("twin").metadata().unwrap().ino(), at(&long).metadata().unwrap().ino());
    assert!(!at("pipe").exists());
    for (path, mode) in [("sub/tool", 0o751), ("sub", 0o2750), ("", 0o710)] {
        assert_eq!(at(path).metadata().unwrap().mode() & 0o7777, mode, "{path}");
        assert_eq!(at(path).metadata().unwrap().mtime(), 1234, "{path}");
    }
}

#[test]
fn zeros_become_holes_and_need_no_space() {
    let from = tempdir().unwrap();
    let content = [noise(5000), vec![0; 20 << 20], noise(1), vec![0; 9000]].concat();
    fs::write(from.path().join("file"), &content).unwrap();
    let tar = pack(from.path(), own(), STILL).unwrap();
    let with_space = |steps: usize| {
        let to = tempdir().unwrap();
        let asked = AtomicUsize::new(0);
        let check = |_| match asked.fetch_add(1, Relaxed) < steps {
            true => Ok(()),
            false => Err(io::ErrorKind::StorageFull.into()),
        };
        let folders = [(NAME.to_owned(), to.path().to_owned())].into();
        tree::unpack(&tar[..], &folders, None, &check).map(|()| to)
    };

    assert_eq!(with_space(0).unwrap_err().kind(), io::ErrorKind::StorageFull);
    let to = with_space(1).unwrap();
    assert!(fs::read(to.path().join("file")).unwrap() == content);
    assert!(to.path().join("file").metadata().unwrap().blocks() < 2048);
}

#[test]
fn files_belong_to_the_deployment_or_to_users_of_its_image() {
    let from = folder_with(&["own", "image", "root", "stranger"]);
    for (name, id) in [("own", 5000), ("image", 0x7100_0046), ("stranger", 1000)] {
        chown(from.path().join(name), Some(id), Some(id)).unwrap();
    }
    let here = Owners { uid: 5000, gid: 5000 };
    let to =
        unpacked(&pack(from.path(), here, STILL).unwrap(), Some(Owners { uid: 6000, gid: 6001 }));
    for name in ["", "own", "root", "stranger"] {
        assert_eq!(to.path().join(name).metadata().unwrap().uid(), 6000, "{name}");
        assert_eq!(to.path().join(name).metadata().unwrap().gid(), 6001, "{name}");
    }
    assert_eq!(to.path().join("image").metadata().unwrap().uid(), 0x7100_0046);
}

#[test]
fn link_to_the_file_of_another_user_is_refused() {
    let from = folder_with(&["secret", "data/own"]);
    fs::hard_link(from.path().join("secret"), from.path().join("data/stolen")).unwrap();
    let service = Owners { uid: own().uid + 1, ..own() };
    let error = pack(&from.path().join("data"), service, STILL).unwrap_err();
    assert!(error.to_string().contains("stolen\" cannot be part"), "{error}");
}

#[test]
fn walk_does_not_enter_another_mount() {
    let only_proc = Options { is_live: false, skip: &|path| path != Path::new("proc") };
    let error = pack(Path::new("/"), own(), only_proc).unwrap_err();
    assert!(error.to_string().contains("is mounted there"), "{error}");
}

#[test]
fn walk_is_bounded_in_depth_and_in_holes() {
    let deep = folder_with(&[&["d"; 130].join("/")]);
    assert!(pack(deep.path(), own(), STILL).unwrap_err().to_string().contains("deep"));

    let sparse = tempdir().unwrap();
    File::create(sparse.path().join("file")).unwrap().set_len(2 << 40).unwrap();
    assert!(pack(sparse.path(), own(), STILL).unwrap_err().to_string().contains("holes"));
}

#[test]
fn entry_that_changes_during_the_walk_leads_nowhere_else() {
    let outside = folder_with(&["secret"]);
    let packed = |is_live| {
        let from = folder_with(&["gone", "skipped", "swapped/file"]);
        // This runs between the listing of an entry and its opening.
        let meddle = |path: &Path| {
            let whole = from.path().join(path);
            if path == Path::new("gone") {
                fs::remove_file(whole).unwrap();
            } else if path == Path::new("swapped") {
                fs::remove_dir_all(&whole).unwrap();
                symlink(outside.path(), whole).unwrap();
            }
            path == Path::new("skipped")
        };
        pack(from.path(), own(), Options { is_live, skip: &meddle })
    };

    assert_eq!(packed(false).unwrap_err().kind(), io::ErrorKind::NotFound);
    let to = unpacked(&packed(true).unwrap(), None);
    assert_eq!(names_in(to.path()), [Path::new("swapped")]);
    assert!(to.path().join("swapped").is_symlink());
}

/// Changes the length of a file as soon as its header is written.
struct Resizing {
    file: File,
    length: u64,
    tar: Vec<u8>,
}

impl io::Write for Resizing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.starts_with(b"var/data/file") {
            self.file.set_len(self.length)?;
        }
        self.tar.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn file_that_grows_or_shrinks_keeps_its_size_only_in_a_live_directory() {
    let packed = |length, is_live| {
        let from = folder_with(&["file"]);
        let file = File::options().write(true).open(from.path().join("file")).unwrap();
        let mut packer = Packer::new(Resizing { file, length, tar: Vec::new() }, own());
        packer.add(NAME, from.path(), Options { is_live, ..STILL })?;
        packer.add_file("var/data/label", b"after", &from.path().metadata()?)?;
        packer.finish().map(|out| out.tar)
    };
    for (length, content) in [(2, "fi\0\0"), (9000, "file")] {
        assert!(packed(length, false).is_err());
        let to = unpacked(&packed(length, true).unwrap(), None);
        assert_eq!(fs::read_to_string(to.path().join("file")).unwrap(), content);
        assert_eq!(fs::read_to_string(to.path().join("label")).unwrap(), "after");
    }
}

#[test]
fn hostile_tar_changes_nothing_outside() {
    use EntryType::{Char, Directory, Fifo, Link, Regular, Symlink};
    let up = (Symlink, "var/data/up", "..");
    for (entries, why) in [
        (vec![(Regular, "../new", "")], "leads out"),
        (vec![(Regular, "var/data/../new", "")], "outside the data"),
        (vec![(Regular, "/etc/new", "")], "outside the data"),
        (vec![(Directory, "var/database", "")], "outside the data"),
        (vec![(Symlink, "var/data", "..")], "must be a directory"),
        (vec![(Char, "var/data/null", "")], "is a device"),
        (vec![(Fifo, "var/data/pipe", "")], "is a device"),
        (vec![(Link, "var/data/stolen", "var/secret")], "hard link"),
        (vec![up, (Regular, "var/data/up/new", "")], "through a link"),
        (vec![up, (Directory, "var/data/up", "")], "through a link"),
        (vec![up, (Link, "var/data/stolen", "var/data/up/secret")], "through a link"),
        (vec![(Symlink, "var/data/a", "../secret"), (Regular, "var/data/a", "")], "twice"),
    ] {
        let outside = folder_with(&["secret"]);
        fs::create_dir(outside.path().join("data")).unwrap();
        let error =
            unpack_into(&outside.path().join("data"), &forged(&entries)[..], None).unwrap_err();
        assert!(error.to_string().contains(why), "{entries:?}: {error}");
        assert_eq!(names_in(outside.path()), ["data", "secret"].map(Path::new));
        assert_eq!(fs::read_to_string(outside.path().join("secret")).unwrap(), "secret");
        assert_eq!(outside.path().join("secret").metadata().unwrap().nlink(), 1);
    }
}

#[test]
fn tar_from_elsewhere_may_have_outer_directories_and_lack_inner_ones() {
    let tar = forged(&[
        (EntryType::Directory, "./", ""),
        (EntryType::Directory, "./var/", ""),
        (EntryType::Regular, "./var/data/sub/tool", ""),
    ]);
    let names = BTreeSet::from(["/var/data/", "./absent"].map(tree::name_of));
    assert_eq!(tree::check(&tar[..], &names).unwrap(), [NAME.to_owned()].into());
    let to = unpacked(&tar, None);
    assert_eq!(to.path().join("sub/tool").metadata().unwrap().mode() & 0o7777, 0o755);
}

#[test]
fn tar_that_is_cut_anywhere_is_refused() {
    let tar = pack(folder_with(&["one", "two"]).path(), own(), STILL).unwrap();
    for length in (0..tar.len() - 512).step_by(128).chain([1026, 1027]) {
        assert!(tree::check(&tar[..length], &[NAME.to_owned()].into()).is_err(), "{length}");
        assert!(unpack_into(tempdir().unwrap().path(), &tar[..length], None).is_err(), "{length}");
    }
}

#[test]
fn damage_of_the_stream_is_still_damage_after_unpacking() {
    let from = tempdir().unwrap();
    fs::write(from.path().join("file"), noise(30 << 20)).unwrap();
    let key = key();
    let objects = InMemory::default();
    let root = write(&key, &objects, &pack(from.path(), own(), STILL).unwrap()).unwrap().root;
    let mut last = root;
    let visit = |digest| {
        last = digest;
        Ok(())
    };
    crate::stream::for_each_object(&key, &objects, root, visit).unwrap();
    objects.objects.lock().remove(&last);

    let reader = Reader::open(&key, &objects, root).unwrap();
    assert!(is_damage(&unpack_into(tempdir().unwrap().path(), reader, None).unwrap_err()));
}
