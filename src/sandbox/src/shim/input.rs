//! The standard input of a command that a person runs: a pipe or a terminal, fed from the named
//! pipe [`INPUT_FILE`]. Must not know who writes to that.

use std::{fs::File, io, os::fd::OwnedFd, path::Path};

use nix::{
    fcntl::{FcntlArg, FdFlag, OFlag, fcntl},
    pty::{Winsize, openpty},
    unistd::pipe2,
};

use swell_model::task::Input;

/// The named pipe in a shim's folder from which a command with input reads. Whoever starts the shim
/// makes it.
pub const INPUT_FILE: &str = "input";

/// Both ends of a command's input.
pub(super) struct Ends {
    pub shim: OwnedFd,
    pub command: OwnedFd,
}

/// Opens a pipe or a terminal. Neither end survives the start of a program.
pub(super) fn open(input: Input) -> nix::Result<Ends> {
    let Input::Terminal { rows, columns } = input else {
        return pipe2(OFlag::O_CLOEXEC).map(|(command, shim)| Ends { shim, command });
    };
    let terminal =
        openpty(&Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }, None)?;
    for end in [&terminal.master, &terminal.slave] {
        fcntl(end, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC))?;
    }
    Ok(Ends { shim: terminal.master, command: terminal.slave })
}

/// Makes standard input the controlling terminal of this process, which leads a new session.
pub(super) fn take_terminal() -> nix::Result<()> {
    // SAFETY: plain numbers, as ioctl_tty(2) documents.
    nix::errno::Errno::result(unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) }).map(drop)
}

/// Copies the named pipe in `dir` to `command` on a thread, until its writer closes it. Call it
/// after the last fork.
pub(super) fn forward(dir: &Path, command: OwnedFd) {
    let (path, mut command) = (dir.join(INPUT_FILE), File::from(command));
    std::thread::spawn(move || {
        let (mut source, mut bytes) = (File::open(path)?, [0; 1024]);
        loop {
            let mut rest = match io::Read::read(&mut source, &mut bytes)? {
                0 => return io::Result::Ok(()),
                count => &bytes[..count],
            };
            while !rest.is_empty() {
                match io::Write::write(&mut command, rest) {
                    Ok(count) => rest = &rest[count..],
                    // The shim reads a terminal without blocking, and so writes to it.
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        std::thread::sleep(std::time::Duration::from_millis(10))
                    }
                    Err(error) => return Err(error),
                }
            }
        }
    });
}
