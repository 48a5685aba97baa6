//! What passes between the agent and the child that serves its peer port.
//!
//! On the control socket, the agent sends the [`Settings`], and then one new socket for each
//! request. On that socket, the child sends the request, and the agent sends a [`Head`] and the
//! body. A message is JSON after a length of two bytes.

use std::{
    io::{self, IoSlice, IoSliceMut},
    os::fd::{AsRawFd as _, FromRawFd as _, RawFd},
};

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, Interest},
    net::UnixStream,
};

use crate::request::Refusal;

/// The most bytes of one message.
const MESSAGE_BYTES_MAX: usize = 1024;

/// All that the child knows.
#[derive(Serialize, Deserialize)]
pub(super) struct Settings {
    /// The peer key, which gives no access to the servers.
    pub key_pem: String,
    pub connections_max: usize,
}

/// The start of an answer: the length of the body in bytes, unless it is a stream.
pub(super) type Head = Result<Option<usize>, Refusal>;

pub(super) async fn send(socket: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u16::try_from(json.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_be_bytes(), json.as_slice()].concat()).await
}

pub(super) async fn receive<T: DeserializeOwned>(socket: &mut UnixStream) -> io::Result<T> {
    let length = usize::from(socket.read_u16().await?);
    if length > MESSAGE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut json = vec![0; length];
    socket.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

/// Sends one end of a new pair of sockets to the child, and returns the other end.
pub(super) async fn offer_socket(control: &UnixStream) -> io::Result<UnixStream> {
    let (ours, theirs) = UnixStream::pair()?;
    let descriptors = [theirs.as_raw_fd()];
    let pass = || {
        let rights = [ControlMessage::ScmRights(&descriptors)];
        let data = [IoSlice::new(&[0])];
        Ok(sendmsg::<()>(control.as_raw_fd(), &data, &rights, MsgFlags::MSG_NOSIGNAL, None)?)
    };
    control.async_io(Interest::WRITABLE, pass).await?;
    Ok(ours)
}

/// Takes the next socket that the agent offers. Fails when the agent has exited.
pub(super) async fn take_socket(control: &UnixStream) -> io::Result<UnixStream> {
    let take = || receive_socket(control.as_raw_fd());
    UnixStream::from_std(control.async_io(Interest::READABLE, take).await?)
}

fn receive_socket(control: RawFd) -> io::Result<std::os::unix::net::UnixStream> {
    let mut byte = [0];
    let mut data = [IoSliceMut::new(&mut byte)];
    let mut space = nix::cmsg_space!(RawFd);
    let message = recvmsg::<()>(control, &mut data, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
    let Some(ControlMessageOwned::ScmRights(descriptors)) = message.cmsgs()?.next() else {
        return Err(io::ErrorKind::UnexpectedEof.into());
    };
    let descriptor = *descriptors.first().ok_or(io::ErrorKind::InvalidData)?;
    // SAFETY: the kernel has just created this descriptor, so nothing else owns it.
    Ok(unsafe { std::os::unix::net::UnixStream::from_raw_fd(descriptor) })
}
