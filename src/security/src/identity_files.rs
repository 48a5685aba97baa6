//! Reads and writes the files in `DATA/identity/`, which only their owner can read.

use std::path::{Path, PathBuf};

use swell_system::files::{create_folder, failed};
use zeroize::Zeroizing;

use crate::{error::IdentityError, tokens};

pub(crate) fn folder(data: &Path) -> PathBuf {
    data.join("identity")
}

/// Reads a file. `None` if it does not exist.
pub(crate) fn read(data: &Path, name: &str) -> Result<Option<Zeroizing<String>>, IdentityError> {
    Ok(tokens::read(&folder(data).join(name))?.map(Zeroizing::new))
}

/// Replaces a file atomically and durably.
pub(crate) fn write(data: &Path, name: &str, text: &str) -> Result<(), IdentityError> {
    let folder = folder(data);
    create_folder(&folder).map_err(failed("create", &folder))?;
    Ok(tokens::write(&folder.join(name), text.trim_end())?)
}

pub(crate) fn damaged(data: &Path, name: &str) -> IdentityError {
    IdentityError::Damaged(folder(data).join(name))
}
