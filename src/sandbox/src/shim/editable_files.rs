//! Copies of a private network's files that an image's root may change, as entry points do with
//! `/etc/hosts`. The originals are on the agent's disk, which no instance may fill. So the copies
//! are in the writable layer, and the shim carries each change of an original over. Blocking.

use std::{
    collections::BTreeSet,
    fs::{self, File, Permissions},
    io::{self, Read as _, Seek as _},
    os::unix::fs::{FileExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use nix::{
    fcntl::{OFlag, openat},
    sys::stat::Mode,
};

use super::{image_users::ImageIds, spec::PrivateNetwork};

const FOLLOW_EVERY: Duration = Duration::from_millis(500);
/// Whatever an instance has written beyond this is lost at the next change of the original.
const BYTES_MAX: u64 = 1 << 20;

pub(super) struct EditableFile {
    /// The path in the instance.
    pub path: PathBuf,
    /// The name of the copy at the top of the layer.
    pub name: String,
    original: PathBuf,
    copy: File,
    /// The text of the original that the copy reflects.
    known: String,
}

impl EditableFile {
    /// Copies the files of `network` into `layer`.
    pub fn create_all(
        network: &PrivateNetwork,
        layer: &File,
        ids: &ImageIds,
    ) -> io::Result<Vec<Self>> {
        let mut files = Vec::new();
        for (number, (path, original)) in network.files.iter().enumerate() {
            let name = format!("network-{number}");
            let flags = OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
            let copy = File::from(openat(layer, Path::new(&name), flags, Mode::empty())?);
            copy.set_permissions(Permissions::from_mode(0o644))?;
            fchown(&copy, Some(ids.host_uid(0)), Some(ids.host_gid(0)))?;

            let known = String::new();
            let mut file =
                Self { path: path.clone(), name, original: original.clone(), copy, known };
            file.update()?;
            files.push(file);
        }
        Ok(files)
    }

    fn update(&mut self) -> io::Result<()> {
        let original = fs::read_to_string(&self.original)?;
        if original == self.known {
            return Ok(());
        }
        let mut present = Vec::new();
        self.copy.rewind()?;
        (&self.copy).take(BYTES_MAX).read_to_end(&mut present)?;
        let text = merge(&String::from_utf8_lossy(&present), &self.known, &original);

        // Blank lines cover the rest of the old text, so that a reader sees no partial line.
        let padding = "\n".repeat(present.len().saturating_sub(text.len()));
        self.copy.write_all_at(format!("{text}{padding}").as_bytes(), 0)?;
        self.copy.set_len(text.len() as u64)?;
        self.known = original;
        Ok(())
    }
}

/// Keeps `files` current until the shim exits. The shim must not fork afterward.
pub(super) fn keep_current(mut files: Vec<EditableFile>) {
    if files.is_empty() {
        return;
    }
    let work = move || {
        loop {
            thread::sleep(FOLLOW_EVERY);
            for file in &mut files {
                // The layer may be full for now, and the next round tries again.
                file.update().ok();
            }
        }
    };
    if let Err(error) = thread::Builder::new().name("network".to_owned()).spawn(work) {
        tracing::error!(%error, "failed to follow the network's files, new names will not resolve");
    }
}

/// Applies to `present` the lines that were removed and added between `before` and `after`.
fn merge(present: &str, before: &str, after: &str) -> String {
    let old: BTreeSet<&str> = before.lines().collect();
    let new: BTreeSet<&str> = after.lines().collect();
    let kept = present.lines().filter(|line| new.contains(line) || !old.contains(line));
    let added = after.lines().filter(|line| !old.contains(line));
    kept.chain(added).filter(|line| !line.is_empty()).flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_the_original_keeps_what_the_instance_added_and_removed() {
        let merged = merge("same\nold\nown", "same\ndeleted\nold\n", "same\ndeleted\nnew\n\n");
        assert_eq!(merged, "same\nown\nnew\n");
    }
}
