//! Reads the PROXY protocol header, in which a TCP load balancer names its client. The caller
//! decides whether to believe the sender.

use std::{io, net::IpAddr};

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The length of the shortest header, `PROXY UNKNOWN\r\n`.
const BYTES_MIN: usize = 15;
const V1_BYTES_MAX: usize = 107;

/// Reads a header of version 1 or 2, and no byte beyond it. Returns `None` if the header names no
/// client, as in a health check.
///
/// # Errors
/// When the stream does not begin with a valid header.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<IpAddr>> {
    let mut header = vec![0; BYTES_MIN];
    stream.read_exact(&mut header).await?;

    if header.starts_with(v2::PROTOCOL_PREFIX) {
        header.push(stream.read_u8().await?);
        let fixed = header.len();
        let rest = u16::from_be_bytes([header[fixed - 2], header[fixed - 1]]);
        header.resize(fixed + usize::from(rest), 0);
        stream.read_exact(&mut header[fixed..]).await?;
        return client_of_v2(&header);
    }

    if !header.starts_with(b"PROXY ") {
        return Err(io::Error::other("the connection does not begin with a PROXY header"));
    }
    while !header.ends_with(b"\n") && header.len() < V1_BYTES_MAX {
        header.push(stream.read_u8().await?);
    }
    client_of_v1(&header)
}

fn client_of_v1(header: &[u8]) -> io::Result<Option<IpAddr>> {
    Ok(match v1::Header::try_from(header).map_err(io::Error::other)?.addresses {
        v1::Addresses::Tcp4(addresses) => Some(addresses.source_address.into()),
        v1::Addresses::Tcp6(addresses) => Some(addresses.source_address.into()),
        v1::Addresses::Unknown => None,
    })
}

fn client_of_v2(header: &[u8]) -> io::Result<Option<IpAddr>> {
    let header = v2::Header::try_from(header).map_err(io::Error::other)?;
    if header.command == v2::Command::Local {
        return Ok(None);
    }
    Ok(match header.addresses {
        v2::Addresses::IPv4(addresses) => Some(addresses.source_address.into()),
        v2::Addresses::IPv6(addresses) => Some(addresses.source_address.into()),
        v2::Addresses::Unix(_) | v2::Addresses::Unspecified => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn header_is_read_up_to_its_last_byte() {
        let binary = |rest: &[u8]| [v2::PROTOCOL_PREFIX, rest].concat();
        let with_extension = [0x21, 0x11, 0, 16, 192, 0, 2, 7, 10, 0, 0, 1, 0, 1, 0, 2, 4, 0, 1, 0];
        for (header, client) in [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 1 2\r\n".to_vec(), "192.0.2.7"),
            (b"PROXY TCP6 2001:db8::7 ::1 1 2\r\n".to_vec(), "2001:db8::7"),
            (b"PROXY UNKNOWN\r\n".to_vec(), "none"),
            (binary(&with_extension), "192.0.2.7"),
            (binary(&[0x20, 0, 0, 0]), "none"),
        ] {
            let bytes = [header.as_slice(), b"GET"].concat();
            let mut stream = bytes.as_slice();
            assert_eq!(read(&mut stream).await.unwrap(), client.parse().ok());
            assert_eq!(stream, b"GET");
        }
    }

    #[tokio::test]
    async fn missing_or_invalid_header_is_refused() {
        let endless = format!("PROXY UNKNOWN {}", "x".repeat(200));
        for text in ["GET / HTTP/1.1\r\n\r\n", "PROXY TCP4 a b 1 2\r\n", "PROXY", &endless] {
            assert!(read(&mut text.as_bytes()).await.is_err(), "{text}");
        }
    }
}
