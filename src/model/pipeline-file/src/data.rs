//! The keys of a service that name directories: `data`, `files`, `disposable` and `path`.

use std::{
    collections::BTreeMap,
    path::{Component, Path},
};

use crate::read::Value;

/// Maximum number of entries of each key.
const ENTRIES_MAX: usize = 32;
/// Maximum length of a path, in bytes.
const PATH_BYTES_MAX: usize = 512;
/// The paths that the agent itself provides to an instance.
const RESERVED: [&str; 4] = ["/dev", "/proc", "/run/secrets", "/sys"];

/// The content of the key `data`.
#[derive(Default)]
pub(crate) struct Data {
    /// The directories on the target.
    pub folders: Vec<String>,
    /// The path in the instance of each directory that has one.
    pub mounts: BTreeMap<String, String>,
}

impl Data {
    pub fn read(value: Value<'_>) -> Option<Self> {
        let mut data = Self::default();
        if value.is_table() {
            for (folder, item) in value.entries::<String>(ENTRIES_MAX)? {
                data.add(&item, &folder)?;
                data.mount(&item, folder, item.text(r#""./storage""#)?)?;
            }
            return Some(data);
        }

        for item in value.items(r#"a list of directories such as ["state"]"#, ENTRIES_MAX)? {
            let folder = item.text(r#""state""#)?;
            data.add(&item, &folder)?;
            if folder.starts_with("./") && has_name(&folder) {
                data.mount(&item, folder.clone(), folder)?;
            }
        }
        Some(data)
    }

    fn add(&mut self, item: &Value<'_>, folder: &str) -> Option<()> {
        if folder == "/" || !is_plain(folder) {
            let help = "write a short path such as \"state\", without `..`".to_owned();
            item.report("bad_value", format!("`{folder}` cannot be a data directory"), Some(help));
            return None;
        }
        self.folders.push(folder.to_owned());
        Some(())
    }

    fn mount(&mut self, item: &Value<'_>, folder: String, path: String) -> Option<()> {
        check_mount_point(item, "a data directory", &path, &self.mounts)?;
        self.mounts.insert(folder, path);
        Some(())
    }
}

/// Reports why `what` cannot be mounted at `path`, beside the `others`.
fn check_mount_point(
    item: &Value<'_>,
    what: &str,
    path: &str,
    others: &BTreeMap<String, String>,
) -> Option<()> {
    let place = Path::new(".").join(path);
    let overlaps = |other: &&str| place.starts_with(other) || Path::new(other).starts_with(&place);
    let help = if !is_plain(path) || !has_name(path) || path.contains("${") {
        "write a path such as \"./storage\" or \"/var/lib/app\", without `..` or variables"
    } else if RESERVED.iter().any(overlaps) {
        "choose a path outside /dev, /proc, /run/secrets and /sys"
    } else if others.values().any(|other| Path::new(".").join(other) == place) {
        "give each one a path of its own"
    } else {
        return Some(());
    };
    let message = format!("{what} cannot be mounted at `{path}`");
    item.report("bad_value", message, Some(help.to_owned()));
    None
}

/// Reads the key `files`.
pub(crate) fn read_mounted_files(value: Value<'_>) -> Option<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for (written, item) in value.entries::<String>(ENTRIES_MAX)? {
        let parts = Vec::from_iter(written.split('/').filter(|part| !matches!(*part, "" | ".")));
        let source = parts.join("/");
        let help = if written.starts_with('/') || !is_plain(&source) || parts.contains(&".git") {
            Some("name a file or directory below the repository's root")
        } else if files.contains_key(&source) {
            Some("mount each file once")
        } else {
            None
        };
        if let Some(help) = help {
            item.report("bad_value", format!("`{written}` cannot be mounted"), Some(help.into()));
            return None;
        }

        let path = item.text(r#""/etc/nginx/nginx.conf""#)?;
        check_mount_point(&item, "a file", &path, &files)?;
        files.insert(source, path);
    }
    Some(files)
}

/// Reads the key `disposable`.
pub(crate) fn read_disposable(value: Value<'_>) -> Option<Vec<String>> {
    let mut paths = Vec::new();
    for item in value.items(r#"a list of paths such as ["./cache"]"#, ENTRIES_MAX)? {
        let path = item.text(r#""./cache""#)?;
        if !is_plain(&path) {
            item.report("bad_value", format!("`{path}` is too long, or contains `..`"), None);
            return None;
        }
        paths.push(path);
    }
    Some(paths)
}

/// Reads the key `path`.
pub(crate) fn read_search_path(value: Value<'_>) -> Option<Vec<String>> {
    let mut folders = Vec::new();
    for item in value.items(r#"a list of directories such as [".venv/bin"]"#, ENTRIES_MAX)? {
        let folder = item.text(r#"".venv/bin""#)?;
        if !is_plain(&folder) || folder.contains([':', '$']) {
            let help = "write one directory in each item, without `..`, `:` or variables";
            item.report("bad_value", format!("`{folder}` cannot be in PATH"), Some(help.into()));
            return None;
        }
        folders.push(folder);
    }
    Some(folders)
}

fn is_plain(path: &str) -> bool {
    (1..=PATH_BYTES_MAX).contains(&path.len())
        && !path.contains('\0')
        && path.split('/').all(|part| part != "..")
}

fn has_name(path: &str) -> bool {
    Path::new(path).components().any(|part| matches!(part, Component::Normal(_)))
}

#[cfg(test)]
mod tests {
    use crate::{PipelineFile, Service};

    fn service(data: &str) -> Option<Service> {
        let file = PipelineFile::parse(&format!("[service.a]\nimage = 'a'\ndata = {data}"));
        file.ok()?.service.into_values().next()
    }

    #[test]
    fn table_and_leading_dot_give_a_directory_a_path_in_the_instance() {
        let table = service("{ pg = '/var/lib/pg' }").unwrap();
        assert_eq!(table.data, ["pg"]);
        assert_eq!(table.mounts["pg"], "/var/lib/pg");

        let list = service("['state', './storage']").unwrap();
        assert_eq!(Vec::from_iter(list.mounts.values()), ["./storage"]);
    }

    #[test]
    fn mount_that_would_hide_the_program_or_another_mount_is_refused() {
        for path in ["/", ".", "../x", "/run", "//proc/1", "${data}/x", "./b/"] {
            assert!(service(&format!("{{ a = '{path}', b = 'b' }}")).is_none(), "{path}");
        }
        assert!(service("{ '../a' = 'a' }").is_none());
    }
}
