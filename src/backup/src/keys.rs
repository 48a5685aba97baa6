//! Recovery keys and recipients. They use age's key files and its hybrid post-quantum key type.
//! Servers hold only recipients, which are the public keys.

use std::{
    fs::{self, File},
    io::{self, BufReader, Read, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use age::{
    DecryptError, Decryptor, Encryptor, pq, secrecy::ExposeSecret as _, stream::StreamWriter,
};
use zeroize::Zeroizing;

use crate::error::{BackupError, Result, damaged};
use swell_records::backup::recipients_in;
use swell_system::files::failed;

const RECIPIENTS_MAX: usize = 16;
const KEY_FILE_BYTES_MAX: usize = 16 << 10;
/// Maximum size of the age header, which fits the maximum number of recipients. age itself would
/// read a header of any length into memory.
const AGE_HEADER_BYTES_MAX: u64 = 32 << 10;

/// The secret that opens backups.
pub struct RecoveryKey(pub(crate) pq::Identity);

impl RecoveryKey {
    /// Writes a new key to `path`, which must not exist, and its public key next to it. Returns the
    /// path of the public key.
    pub fn generate(path: &Path) -> Result<PathBuf> {
        let key = pq::Identity::generate();
        let public = path.with_added_extension("pub");
        let write = |path: &Path, mode: u32, line: &str| {
            let file = File::options().write(true).create_new(true).mode(mode).open(path);
            file.and_then(|mut file| writeln!(file, "{line}").and_then(|()| file.sync_all()))
                .map_err(failed("create", path))
        };
        write(path, 0o400, key.to_string().expose_secret())?;
        // Remove the new key if this fails. Next to another key's public file, it would wrongly
        // appear to open that key's backups.
        write(&public, 0o644, &key.to_public().to_string())
            .inspect_err(|_| drop(fs::remove_file(path)))?;
        Ok(public)
    }

    /// Reads the first key of a file.
    pub fn read(path: &Path) -> Result<Self> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(KEY_FILE_BYTES_MAX));
        let read = File::open(path)
            .and_then(|file| file.take(KEY_FILE_BYTES_MAX as u64).read_to_end(&mut bytes));
        read.map_err(failed("read", path))?;
        let key = str::from_utf8(&bytes)
            .unwrap_or_default()
            .lines()
            .find_map(|line| line.trim().parse().ok());
        key.map(Self).ok_or_else(|| BackupError::NoKey(path.to_owned()))
    }

    /// Opens what [`Recipients::encrypt`] wrote. The input may be hostile.
    pub(crate) fn decrypt<R: Read>(&self, mut input: R) -> Result<impl Read + use<R>> {
        let mut head = Vec::new();
        input.by_ref().take(AGE_HEADER_BYTES_MAX).read_to_end(&mut head).map_err(damaged)?;
        Decryptor::new_buffered(&head[..])
            .map_err(|_| damaged("it does not begin with an `age` encryption header"))?;

        let decryptor = Decryptor::new_buffered(BufReader::new(io::Cursor::new(head).chain(input)))
            .map_err(damaged)?;
        decryptor.decrypt(std::iter::once(&self.0 as &dyn age::Identity)).map_err(|error| {
            match error {
                DecryptError::NoMatchingKeys => BackupError::WrongKey,
                error => damaged(error),
            }
        })
    }
}

/// The public keys that a backup is encrypted to. The recovery key of any one of them opens the
/// backup.
#[derive(Debug, Clone)]
pub struct Recipients(pub(crate) Vec<pq::Recipient>);

impl Recipients {
    /// Parses public keys. The error quotes none of them, because one might be a secret key.
    pub fn parse(keys: &[String]) -> Result<Self> {
        let parsed: Option<Vec<_>> =
            keys.iter().take(RECIPIENTS_MAX + 1).map(|key| key.parse().ok()).collect();
        parsed
            .filter(|keys| (1..=RECIPIENTS_MAX).contains(&keys.len()))
            .map(Self)
            .ok_or(BackupError::Recipients(RECIPIENTS_MAX))
    }

    /// Encrypts what is written for all recipients. The caller must finish the writer.
    pub(crate) fn encrypt<W: Write>(&self, out: W) -> io::Result<StreamWriter<W>> {
        let keys = self.0.iter().map(|key| key as &dyn age::Recipient);
        let encryptor = Encryptor::with_recipients(keys);
        encryptor.map_err(|error| io::Error::other(error.to_string()))?.wrap_output(out)
    }

    pub(crate) fn read(files: &[PathBuf]) -> Result<Self> {
        let mut keys = Vec::new();
        for file in files {
            let text = fs::read_to_string(file).map_err(failed("read", file))?;
            keys.extend(recipients_in(&text).ok_or(BackupError::Recipients(RECIPIENTS_MAX))?);
        }
        Self::parse(&keys)
    }
}
