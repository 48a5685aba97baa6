//! The server names in a TLS ClientHello (RFC 8446, 4.1.2; RFC 6066, 3). Read here, since rustls
//! does not show whether a second name is encrypted in it.

const SERVER_NAME: &[u8] = &[0, 0];

/// Encrypted Client Hello, and the Encrypted SNI before it.
const HIDDEN_NAMES: [&[u8]; 2] = [&[0xfe, 0x0d], &[0xff, 0xce]];

/// Bytes of the version and the random value.
const FIXED_BYTES: usize = 34;

/// The body of the first handshake message, once all of it is there.
pub(super) fn body(handshake: &[u8]) -> Option<&[u8]> {
    vector(&mut handshake.get(1..)?, 3)
}

/// All names in the body of a ClientHello. None if it is malformed or hides one.
pub(super) fn server_names(body: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = body.get(FIXED_BYTES..)?;
    // Session, cipher suites, compression.
    for length_bytes in [1, 2, 1] {
        vector(&mut rest, length_bytes)?;
    }
    let (mut extensions, mut names) = (vector(&mut rest, 2)?, Vec::new());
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

/// Takes bytes that follow their length.
fn vector<'a>(bytes: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = bytes
        .split_off(..length_bytes)?
        .iter()
        .fold(0, |length: usize, byte| (length << 8) | usize::from(*byte));
    bytes.split_off(..length)
}
