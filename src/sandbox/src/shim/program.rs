//! Says why the kernel refused to execute a program. Its own answer misleads: a missing interpreter
//! is reported like a missing program.

use std::{fs::File, io::Read as _, path::Path};

use nix::errno::Errno;

/// The end of the message for a program that does not exist.
pub const NO_SUCH_PROGRAM: &str = "there is no such file";

/// The kernel reads no more of a `#!` line.
const HEAD_BYTES: u64 = 256;

/// The cause for which execve(2) of `program` failed with `errno`.
pub(super) fn why_refused(program: &Path, errno: Errno) -> String {
    match errno {
        Errno::ENOENT if !program.exists() => NO_SUCH_PROGRAM.to_owned(),
        Errno::ENOENT => match interpreter_of(program) {
            Some(name) if name.ends_with('\r') => {
                "its `#!` line ends with a carriage return; save it with Unix line breaks"
                    .to_owned()
            }
            Some(name) => format!("its interpreter {} is missing", name.escape_debug()),
            None => {
                "its dynamic loader is missing; it may be built for another C library".to_owned()
            }
        },
        Errno::EACCES if program.is_dir() => "it is a directory".to_owned(),
        Errno::EACCES => format!("{errno}; make it executable for this user"),
        Errno::ENOEXEC => format!("{errno}; it lacks a `#!` line, or is built for another CPU"),
        _ => errno.to_string(),
    }
}

fn interpreter_of(program: &Path) -> Option<String> {
    let mut head = Vec::new();
    File::open(program).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    let line = String::from_utf8_lossy(head.strip_prefix(b"#!")?);
    line.trim_start_matches([' ', '\t']).split([' ', '\t', '\n']).next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_program_is_told_from_a_missing_interpreter() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("start");
        assert_eq!(why_refused(&program, Errno::ENOENT), NO_SUCH_PROGRAM);
        for (content, words) in [
            ("#! /bin/bash -e\n", "interpreter /bin/bash is missing"),
            ("#!/bin/sh\r\n", "carriage return"),
            ("\x7fELF", "dynamic loader"),
        ] {
            std::fs::write(&program, content).unwrap();
            assert!(why_refused(&program, Errno::ENOENT).contains(words), "{content}");
        }
    }
}
