//! What ADD does beyond COPY: it downloads files, and unpacks archives.
//!
//! The runner's own `curl`, `xz` and `bzip2` do part of the work. They run in a container like a
//! phase, so a download reaches only what the build may reach, and is recorded in its ledger.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    path::{Path, PathBuf},
};

use super::{
    Build,
    command::Launch,
    sources::{Picked, SourceTree},
    work::{Bounds, failed},
};
use crate::run::{Run, Stop};
use swell_artifacts::{
    hash,
    image::{FileTree, LayerPlan, NO_TIME, Node, NodeKind, StoredFile, is_tar},
};
use swell_dockerfile::{Copy as CopyAction, Download, Network, Source};
use swell_sandbox::{
    layer_root::write_layer,
    shim::{BUILD_FOLDERS, ContainerSpec, DEFAULT_PATH},
};
use swell_system::files::Survives;
use swell_values::digest::Digest;

/// The file that a tool writes in its directory.
const OUTPUT: &str = "file";

/// The first bytes of the formats that the runner's tools decompress, and the tool for each.
const COMPRESSIONS: [(&[u8], &str); 2] = [(b"\xfd7zXZ\0", "xz"), (b"BZh", "bzip2")];

const CURL: &str = "curl -q --fail --silent --show-error --location --globoff --retry 2 \
    --proto =http,https --proto-redir =http,https --connect-timeout 60 --output file --url";

impl Run {
    /// Downloads the file of an ADD, and returns it with the digest of its content.
    pub(super) async fn download(
        &mut self,
        build: &Build<'_>,
        download: &Download,
    ) -> Result<(Picked, Digest), Stop> {
        let directory = self.folder.step_scratch().join("download");
        let made = directory.clone();
        self.work_on_files(&build.limits, move |_| fs::create_dir(made)).await?;
        let mut argv: Vec<String> = CURL.split_whitespace().map(str::to_owned).collect();
        argv.push(download.url.clone());
        let file = self.run_tool(build, argv, directory, Network::Default).await?;

        let hashed = file.clone();
        let digest = self.work_on_files(&build.limits, move |bounds| {
            Ok(hash::of(bounds.reader(hashed.open()?))?.0)
        });
        let digest = digest.await?;
        if let Some(expected) = download.checksum.filter(|expected| *expected != digest) {
            let reason = format!("the download has the checksum {digest}, and not {expected}");
            return Err(failed(reason, "find out why the file changed before you trust it"));
        }
        Ok((Picked::file(&download.name, Node::new(NodeKind::File(file), 0o600, NO_TIME)), digest))
    }

    /// Replaces each of `sources` that is a tar archive by a directory with its contents.
    pub(super) async fn unpack_archives(
        &mut self,
        build: &Build<'_>,
        mut sources: Vec<Picked>,
    ) -> Result<Vec<Picked>, Stop> {
        for (index, source) in sources.iter_mut().enumerate() {
            let NodeKind::File(file) = &source.top.kind else { continue };
            let place = self.folder.step_scratch().join(format!("archive-{index}"));
            let file = self.decompress(build, file.clone(), place.with_extension("packed")).await?;
            let name = source.name.clone();
            let unpacked = self.work_on_files(&build.limits, move |bounds| {
                unpack(&file, &place, bounds).map_err(|error| damaged(&name, error))
            });
            if let Some(directory) = unpacked.await? {
                *source = directory;
            }
        }
        Ok(sources)
    }

    /// Decompresses `file` in the new `directory`, if that takes a tool of the runner.
    async fn decompress(
        &mut self,
        build: &Build<'_>,
        file: StoredFile,
        directory: PathBuf,
    ) -> Result<StoredFile, Stop> {
        let packed = file.clone();
        let place = directory.clone();
        let tool = self.work_on_files(&build.limits, move |bounds| {
            let mut start = Vec::new();
            packed.open()?.take(8).read_to_end(&mut start)?;
            let format = COMPRESSIONS.into_iter().find(|(magic, _)| start.starts_with(magic));
            let Some((_, tool)) = format else { return Ok(None) };
            fs::create_dir(&place)?;
            let mut copy = File::create_new(place.join("packed"))?;
            io::copy(&mut bounds.reader(packed.open()?), &mut copy)?;
            Ok(Some(tool))
        });

        let Some(tool) = tool.await? else { return Ok(file) };
        require_tool(tool)?;
        let script = format!("{tool} -dc < packed > {OUTPUT}");
        let argv = vec!["/bin/sh".to_owned(), "-ec".to_owned(), script];
        self.run_tool(build, argv, directory, Network::None).await
    }

    /// Runs a program of the runner in `directory`, and returns the file that it wrote there.
    async fn run_tool(
        &mut self,
        build: &Build<'_>,
        argv: Vec<String>,
        directory: PathBuf,
        network: Network,
    ) -> Result<StoredFile, Stop> {
        require_tool(&argv[0])?;
        let launch = Launch {
            argv,
            env: BTreeMap::new(),
            cwd: BUILD_FOLDERS[0].into(),
            container: ContainerSpec::host(&directory),
            secrets: self.shim_secrets(&[]),
            network,
            image_cas: String::new(),
        };
        self.run_container(build, launch).await?;

        let output = self.work_on_files(&build.limits, move |_| {
            match FileTree::open(&directory)?.node(Path::new(OUTPUT))? {
                Some(Node { kind: NodeKind::File(file), .. }) => Ok(file),
                _ => Err(io::Error::other("the answer holds no file")),
            }
        });
        output.await
    }
}

/// The COPY that puts a downloaded file into the image.
pub(super) fn copy_of(download: &Download) -> CopyAction {
    CopyAction {
        from: Source::Scratch,
        sources: Vec::new(),
        files: Vec::new(),
        destination: download.destination.clone(),
        into_directory: download.into_directory,
        chown: download.chown.clone(),
        chmod: download.chmod.clone(),
        link: false,
        parents: false,
        exclude: Vec::new(),
        extract: download.extract,
    }
}

fn require_tool(name: &str) -> Result<(), Stop> {
    if DEFAULT_PATH.split(':').any(|folder| Path::new(folder).join(name).is_file()) {
        return Ok(());
    }
    let reason = format!("this ADD needs `{name}`, which the runner's machine lacks");
    Err(failed(reason, "ask the runner's operator to install it"))
}

/// Unpacks `file` below the new directory `place`, if it is a tar archive.
fn unpack(file: &StoredFile, place: &Path, bounds: &Bounds) -> io::Result<Option<Picked>> {
    if !is_tar(file.open()?) {
        return Ok(None);
    }
    let (plan, _) = LayerPlan::read_any(bounds.reader(file.open()?))?;
    if plan.disk_bytes > bounds.disk_bytes {
        return Err(ErrorKind::FileTooLarge.into());
    }

    fs::create_dir(place)?;
    let files = place.join("files");
    let archive = bounds.reader(file.open()?);
    let bytes_max = bounds.disk_bytes;
    let apply = move || plan.exact().apply_to_root(archive, bytes_max);
    write_layer(&[], &files, place, Survives::Crashes, apply)??;
    let contents = SourceTree::image(FileTree::open(&files)?).pick(Path::new(""), bounds)?;
    Ok(Some(Picked { is_archive: true, ..contents }))
}

/// Blames the archive `name` for `error`, unless the step has run out of time or space.
fn damaged(name: &Path, error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::TimedOut | ErrorKind::StorageFull | ErrorKind::FileTooLarge => error,
        _ => io::Error::other(format!("`{}` cannot be unpacked: {error}", name.display())),
    }
}
