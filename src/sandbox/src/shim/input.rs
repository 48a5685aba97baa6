//! The standard input of a command that a user runs. It is a pipe or a terminal, fed from the named
//! pipe [`INPUT_FILE`].

use std::{fs::File, io, os::fd::OwnedFd, path::Path};

use nix::{
    fcntl::{FcntlArg, FdFlag, OFlag, fcntl},
    pty::{Winsize, openpty},
    unistd::pipe2,
};

use swell_records::task::Input;

/// The named pipe in a shim's directory that supplies a command's input. The process that starts
/// the shim creates it.
pub const INPUT_FILE: &str = "input";

/// Both ends of a command's input.
pub(super) struct Ends {
    pub shim: OwnedFd,
    pub command: OwnedFd,
}

/// Opens a pipe or a terminal. Both ends are close-on-exec.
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

/// Makes standard input the controlling terminal of this process, which must lead a new session.
pub(super) fn take_terminal() -> nix::Result<()> {
    // SAFETY: plain numbers, as ioctl_tty(2) documents.
    nix::errno::Errno::result(unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) }).map(drop)
}

/// Copies the named pipe in `dir` to `command` on a thread, until its writer closes it. Call it
/// after the last fork.
pub(super) fn forward(dir: &Path, command: OwnedFd) {
    let path = dir.join(INPUT_FILE);
    let mut command = File::from(command);
    std::thread::spawn(move || {
        let mut source = File::open(path)?;
        let mut bytes = [0; 1024];
        loop {
            let mut rest = match io::Read::read(&mut source, &mut bytes)? {
                0 => return io::Result::Ok(()),
                count => &bytes[..count],
            };
            while !rest.is_empty() {
                match io::Write::write(&mut command, rest) {
                    Ok(count) => rest = &rest[count..],
                    // The shim's end of a terminal is non-blocking for reads, which also applies to
                    // writes.
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        std::thread::sleep(std::time::Duration::from_millis(10))
                    }
                    Err(error) => return Err(error),
                }
            }
        }
    });
}
