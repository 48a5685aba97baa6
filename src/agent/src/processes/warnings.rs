//! Finds the problems of an instance that its probes do not show, above all data that will be lost
//! when it stops.

use std::{
    io::Read,
    path::{Path, PathBuf},
};

use swell_pipeline_file::Service;
use swell_records::fleet::observation::InstanceWarning;
use swell_sandbox::{
    cgroup::Cgroup,
    shim::{Isolation, ShimSpec, WritableLayer},
};
use swell_values::text::cut;

/// Nobody expects the files in these directories to last.
const TEMPORARY: [&str; 5] = ["/run", "/tmp", "/var/cache", "/var/run", "/var/tmp"];
/// Tools and browsers keep databases of their own in directories with these names.
const OF_TOOLS: [&str; 2] = [".cache", ".pki"];

/// Files of PostgreSQL, MySQL, MongoDB, LMDB, Redis and H2.
const DATABASE_NAME_ENDS: [&str; 9] = [
    "/PG_VERSION",
    "/ibdata1",
    "/WiredTiger",
    "/data.mdb",
    ".rdb",
    ".aof",
    ".mv.db",
    ".sqlite",
    ".sqlite3",
];
/// Offsets and bytes that identify SQLite, its write-ahead log, DuckDB and bbolt.
const DATABASE_MARKS: [(usize, &[u8]); 4] =
    [(0, b"SQLite format 3\0"), (0, b"\x37\x7f\x06\x82"), (8, b"DUCK"), (16, b"\xed\xda\x0c\xed")];
const HEAD_BYTES: u64 = 20;

/// Inspects the instance of `service` whose shim is in `dir`. Blocking.
pub(crate) fn find(dir: &Path, service: &Service) -> Vec<InstanceWarning> {
    let Ok(ShimSpec { cwd, cgroup, kind: Isolation::Process(process), .. }) = ShimSpec::read(dir)
    else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    if let Some(layer) = WritableLayer::of(dir) {
        let database = layer.find(&process.release.unwrap_or_default(), |path, file| {
            !may_be_lost(path, &cwd, service) && is_database(path, file)
        });
        warnings
            .extend(database.map(|path| InstanceWarning::DisposableDatabase(shown(&path, &cwd))));
        warnings.extend(layer.is_full().then_some(InstanceWarning::LayerFull));
    }

    let volume = volume_without_data(service, &cwd);
    warnings.extend(volume.map(|path| InstanceWarning::DisposableVolume(shown(&path, &cwd))));

    let kills = Cgroup::new(&cgroup).map_or(0, |group| group.usage().oom_kills);
    if kills > 0 {
        warnings.push(InstanceWarning::MemoryKills(kills.try_into().unwrap_or(u32::MAX)));
    }
    warnings
}

fn volume_without_data(service: &Service, cwd: &Path) -> Option<PathBuf> {
    let granted = service.data.iter().filter(|folder| folder.starts_with('/'));
    let kept: Vec<_> = service.mounts.values().chain(granted).map(|path| cwd.join(path)).collect();
    let mut volumes = service.pinned.as_ref()?.volumes.iter().map(|one| Path::new("/").join(one));
    volumes.find(|volume| {
        let has_data = kept.iter().any(|path| volume.starts_with(path) || path.starts_with(volume));
        !has_data && !may_be_lost(volume, cwd, service)
    })
}

fn may_be_lost(path: &Path, cwd: &Path, service: &Service) -> bool {
    // The release itself may be below a temporary directory.
    let short = below(path, cwd).unwrap_or(path);
    service.disposable.iter().any(|folder| path.starts_with(cwd.join(folder)))
        || TEMPORARY.iter().any(|folder| short.starts_with(folder))
        || short.iter().any(|part| OF_TOOLS.iter().any(|name| part == *name))
}

fn is_database(path: &Path, content: impl Read) -> bool {
    let name = path.to_string_lossy();
    if DATABASE_NAME_ENDS.iter().any(|end| name.ends_with(end)) {
        return true;
    }

    let mut head = Vec::new();
    content.take(HEAD_BYTES).read_to_end(&mut head).ok();
    DATABASE_MARKS.iter().any(|(at, mark)| head.get(*at..).is_some_and(|it| it.starts_with(mark)))
}

/// The rest of `path`, if it is inside a working directory other than the root.
fn below<'p>(path: &'p Path, cwd: &Path) -> Option<&'p Path> {
    if cwd == Path::new("/") || cwd == path { None } else { path.strip_prefix(cwd).ok() }
}

/// A path as a pipeline file would have it. The instance chose its characters.
fn shown(path: &Path, cwd: &Path) -> String {
    let path = below(path, cwd).map_or_else(|| path.to_owned(), |rest| Path::new(".").join(rest));
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+ ".contains(c);
    cut(&path.to_string_lossy().replace(|c| !is_plain(c), "?"), InstanceWarning::PATH_BYTES_MAX / 2)
}

#[cfg(test)]
mod tests {
    use swell_values::image::Image;

    use super::*;

    #[test]
    fn volume_needs_data_unless_it_is_temporary_or_disposable() {
        let image = Image { volumes: ["/app/db".into(), "/tmp".into()].into(), ..Image::default() };
        let bare = Service { pinned: Some(image.into()), ..Service::default() };
        let found = |service: &Service| volume_without_data(service, Path::new("/app"));
        assert_eq!(found(&bare), Some("/app/db".into()));

        let mounts = [("db".into(), "./db".into())].into();
        assert_eq!(found(&Service { mounts, ..bare.clone() }), None);
        assert_eq!(found(&Service { disposable: vec!["/app".into()], ..bare }), None);
    }

    #[test]
    fn database_is_known_by_its_name_or_its_first_bytes() {
        let is = |path: &str, content: &str| is_database(Path::new(path), content.as_bytes());
        assert!(is("/a/rows", "SQLite format 3\0rows"));
        assert!(is("/a/PG_VERSION", "17"));
        assert!(!is("/a/app.log", "SQLite failed"));
    }
}
