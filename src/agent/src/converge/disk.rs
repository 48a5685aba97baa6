//! Small helpers for file system work.

use std::{fs, io, path::Path};

use super::pipeline::StepError;
use swell_sandbox::runtime;
use swell_system::files::failed;

/// Runs `work` where blocking is allowed.
pub(crate) async fn blocking<T, E>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, StepError>
where
    T: Send + 'static,
    E: Send + 'static,
    StepError: From<E>,
{
    Ok(tokio::task::spawn_blocking(work).await.map_err(|_| StepError::Stopping)??)
}

/// Kills all processes under the shim in `dir` and removes the directory.
pub(crate) async fn remove_shim(dir: &Path) -> Result<(), StepError> {
    runtime::clear(dir).await?;
    let dir = dir.to_owned();
    blocking(move || ignore_missing(fs::remove_dir_all(&dir)).map_err(failed("remove", &dir))).await
}

/// Treats a "not found" error as a successful removal.
pub(crate) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
