//! Failures of keys, certificates and their files. No message repeats a secret.

use std::path::PathBuf;

use swell_system::files::FileError;
use swell_values::principal::Role;

use crate::tokens::TokensError;

/// Failure to make, read or keep an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "{0}; the identity of this machine is kept there, so check its owner, mode and free space"
    )]
    File(#[from] FileError),
    #[error(transparent)]
    Secret(#[from] TokensError),
    #[error("`{}` is missing or damaged; remove its directory and join again with a token from `swell cluster token`", .0.display())]
    Damaged(PathBuf),
    #[error("failed to make a key or a certificate: {0}")]
    Certify(#[from] rcgen::Error),
    #[error("failed to use a certificate: {0}")]
    Tls(#[from] rustls::Error),
    #[error("the certificate was not issued by a Groundswell cluster")]
    Foreign,
    #[error(
        "the data directory has an identity of the role {0}; give the server a directory of its own with --data"
    )]
    NoServer(Role),
    #[error(
        "the seal key is damaged or belongs to another cluster; copy `identity/seal.key` from another server"
    )]
    SealKey,
    #[error(
        "the join token is incomplete or malformed; copy the whole line that `swell cluster token` prints"
    )]
    JoinToken,
}
