//! Finds the server that is running on a data directory. The server writes its address to a file
//! there, and holds a lock on the file until its process exits. A local client therefore sends the
//! directory's token only to that server, and never to another process that took over its port.

use std::{fs, io, io::Write as _, net::SocketAddr, os::unix::fs::OpenOptionsExt as _, path::Path};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
};

/// The file in a data directory that holds its server's address.
const FILE: &str = "addr";

/// Records in `folder` that its server listens at `listen`. The record is valid until the returned
/// value is dropped.
///
/// # Errors
/// When the file cannot be written, or another server is using the directory.
pub fn announce(folder: &Path, listen: SocketAddr) -> io::Result<impl Send + use<>> {
    let is_any = listen.ip().is_unspecified();
    let here = if is_any { SocketAddr::from(([127, 0, 0, 1], listen.port())) } else { listen };
    let file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(folder.join(FILE))?;

    fcntl(&file, FcntlArg::F_OFD_SETLK(&whole_file())).map_err(|errno| match errno {
        Errno::EAGAIN | Errno::EACCES => io::Error::other(
            "another server is using this directory; stop it, or name another with --data",
        ),
        errno => errno.into(),
    })?;
    file.set_len(0)?;
    (&file).write_all(format!("http://{here}\n").as_bytes())?;
    Ok(file)
}

/// The URL of the server that is running on `folder`, if there is one and this user can read its
/// address.
pub fn url(folder: &Path) -> Option<String> {
    let file = fs::File::open(folder.join(FILE)).ok()?;
    let says = io::read_to_string(&file).ok()?;
    let mut lock = whole_file();
    fcntl(&file, FcntlArg::F_OFD_GETLK(&mut lock)).ok()?;
    let is_running = lock.l_type != libc::F_UNLCK as libc::c_short;
    is_running.then(|| says.trim().to_owned())
}

/// An open file description lock on the whole file (`fcntl(2)`). Such a lock can be tested without
/// taking it, so a client's check never blocks a starting server.
fn whole_file() -> libc::flock {
    libc::flock {
        l_type: libc::F_WRLCK as _,
        l_whence: libc::SEEK_SET as _,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn server_is_found_while_it_runs_and_no_longer() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(url(dir.path()), None);
        let running = announce(dir.path(), "0.0.0.0:7999".parse().unwrap()).unwrap();
        assert_eq!(url(dir.path()).as_deref(), Some("http://127.0.0.1:7999"));
        assert!(
            announce(dir.path(), "127.0.0.1:7400".parse().unwrap()).is_err(),
            "a second one does not take its place"
        );
        drop(running);
        assert_eq!(url(dir.path()), None, "who listens there now is somebody else");
    }
}
