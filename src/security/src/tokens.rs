//! Generates and hashes the secrets of tokens, and stores them in files that only their owner can
//! read.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use swell_system::files::{self, FileError, Survives, failed};
use swell_values::{digest::Digest, principal::Role};

/// Number of random bytes in a secret. It equals the size of the hash by which secrets are
/// compared.
const SECRET_BYTES: usize = 32;

/// Why a secret cannot be made, read or written.
#[derive(Debug, thiserror::Error)]
pub enum TokensError {
    /// The token file or its directory cannot be accessed.
    #[error("{0}; a token is kept there, so check its owner, mode and free space")]
    File(#[from] FileError),
    /// Other users can read the token file.
    #[error("other users can read the token in `{}` (mode {mode:o}); run `chmod 600` on \
     the file, and revoke the token if it may have leaked", path.display())]
    Exposed {
        /// Path of the token file.
        path: PathBuf,
        /// Permission bits of the file. The bits for group and others must be zero.
        mode: u32,
    },
    /// The system has no randomness.
    #[error("cannot get random bytes for a token: {0}")]
    Random(getrandom::Error),
}

/// Generates a secret: `swell_ROLE_` and 64 hexadecimal digits. The prefix helps people and leak
/// scanners, and grants nothing.
///
/// # Errors
/// When the system has no randomness.
pub fn generate(role: Role) -> Result<String, TokensError> {
    let mut random = [0; SECRET_BYTES];
    getrandom::fill(&mut random).map_err(TokensError::Random)?;
    Ok(format!("swell_{role}_{}", hex::encode(random)))
}

/// The hash that identifies a secret in the replicated state.
pub fn hash(secret: &str) -> Digest {
    Digest::of(secret.as_bytes())
}

/// Reads the secret in a file. None if there is no such file. Blocking.
///
/// # Errors
/// When it cannot be read, or others can read it.
pub fn read(path: &Path) -> Result<Option<String>, TokensError> {
    let mode = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        metadata => metadata.map_err(failed("read", path))?.permissions().mode() & 0o777,
    };
    if mode & 0o077 != 0 {
        return Err(TokensError::Exposed { path: path.to_owned(), mode });
    }
    Ok(Some(fs::read_to_string(path).map_err(failed("read", path))?.trim().to_owned()))
}

/// Replaces the secret in a file atomically. Blocking.
pub fn write(path: &Path, secret: &str) -> Result<(), TokensError> {
    Ok(files::replace(path, format!("{secret}\n").as_bytes(), Survives::PowerCuts)
        .map_err(failed("write", path))?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_read_back_unless_others_can_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("admin");
        let secret = generate(Role::Admin).unwrap();
        assert!(
            secret.starts_with("swell_admin_")
                && secret.len() > 70
                && secret != generate(Role::Admin).unwrap()
        );
        assert_eq!(read(&path).unwrap(), None);
        write(&path, &secret).unwrap();
        assert_eq!(read(&path).unwrap(), Some(secret));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(read(&path), Err(TokensError::Exposed { mode: 0o644, .. })));
    }
}
