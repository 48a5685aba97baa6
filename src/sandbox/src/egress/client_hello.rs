//! Parses the server names in a TLS ClientHello (RFC 8446, 4.1.2; RFC 6066, 3). rustls is not used,
//! because it does not reveal whether the message contains a second, encrypted name.

const SERVER_NAME: &[u8] = &[0, 0];

/// The extension types of Encrypted Client Hello and of its predecessor, Encrypted SNI.
const HIDDEN_NAMES: [&[u8]; 2] = [&[0xfe, 0x0d], &[0xff, 0xce]];

/// Size of the version and random fields, in bytes.
const FIXED_BYTES: usize = 34;

/// The body of the first handshake message, or `None` while it is incomplete.
pub(super) fn body(handshake: &[u8]) -> Option<&[u8]> {
    vector(&mut handshake.get(1..)?, 3)
}

/// All server names in the body of a ClientHello. `None` if it is malformed or contains an
/// encrypted name.
pub(super) fn server_names(body: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = body.get(FIXED_BYTES..)?;
    // Skip the session id, the cipher suites and the compression methods.
    for length_bytes in [1, 2, 1] {
        vector(&mut rest, length_bytes)?;
    }

    let mut extensions = vector(&mut rest, 2)?;
    let mut names = Vec::new();
    while !extensions.is_empty() {
        let kind = extensions.split_off(..2).filter(|kind| !HIDDEN_NAMES.contains(kind))?;
        let mut data = vector(&mut extensions, 2)?;
        if kind == SERVER_NAME {
            let mut list = vector(&mut data, 2)?;
            while list.split_off_first().is_some() {
                names.push(vector(&mut list, 2)?);
            }
        }
    }
    rest.is_empty().then_some(names)
}

/// Splits a length-prefixed field off the front of `bytes`.
fn vector<'a>(bytes: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = bytes
        .split_off(..length_bytes)?
        .iter()
        .fold(0, |length: usize, byte| (length << 8) | usize::from(*byte));
    bytes.split_off(..length)
}
