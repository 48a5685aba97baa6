//! Computes the SHA-256 digest of a file or a reader. Blocking.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use sha2::{Digest as _, Sha256};

use swell_values::digest::Digest;

/// Hashes a whole file.
///
/// # Errors
/// When it cannot be opened or read.
pub fn digest_of_file(path: &Path) -> io::Result<Digest> {
    of(File::open(path)?).map(|(digest, _)| digest)
}

/// Reads `reader` to its end, and returns the digest and the byte count.
pub fn of(mut reader: impl Read) -> io::Result<(Digest, u64)> {
    let mut hash = Sha256::new();
    let mut size = 0;
    let mut buffer = vec![0; 1 << 20];
    loop {
        match reader.read(&mut buffer) {
            Ok(0) => return Ok((Digest(hash.finalize().into()), size)),
            Ok(read) => {
                hash.update(&buffer[..read]);
                size += read as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn digest_is_the_same_when_read_in_parts() {
        let bytes = vec![7; (1 << 20) + 1];
        assert_eq!(of(&bytes[..]).unwrap(), (Digest::of(&bytes), bytes.len() as u64));
        assert_eq!(of(&b""[..]).unwrap(), (Digest::of(b""), 0));
    }
}
