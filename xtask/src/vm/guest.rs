//! One run of the emulated machine, from power on to power off. Success is recognized only by the
//! line that the checks print when all have passed.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};

use super::image::Image;
use crate::steps;

/// The last line of `xtask/vm/check.sh`.
const PASSED: &str = "all checks passed";

/// The timeout for a guest that hangs without output. The guest's own waits time out sooner, and
/// say what they waited for.
const SILENCE_MAX: Duration = Duration::from_secs(30 * 60);

const CONSOLE_LINES_SHOWN: usize = 40;

/// The command line of the emulator.
///
/// With `-icount` the guest's clock advances one nanosecond for each instruction, and follows real
/// time only while the guest is idle. So slow emulation on a busy host does not count against the
/// timeouts of the product and of systemd. Without `rdrand` the guest would spin for entropy.
/// `snapshot` keeps the guest's writes in an anonymous file.
const QEMU: &str = "qemu-system-x86_64 -accel tcg -icount shift=0 -cpu qemu64,+rdrand -m 2048 -nodefaults -nic none -display none
    -drive if=none,id=root,format=raw,snapshot=on,file=root.ext4
    -drive if=none,id=checks,format=raw,snapshot=on,file=checks.ext4
    -device nvme,serial=disks -device nvme-ns,drive=root,nsid=1 -device nvme-ns,drive=checks,nsid=2
    -serial file:console.log -serial stdio";

/// The guest's kernel arguments. Those on the second line are for speed. With `norandmaps` a
/// program has the same addresses at each start, so qemu translates it only once.
const KERNEL_ARGUMENTS: &str = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet systemd.show_status=error nvme_core.io_timeout=900 \
                                norandmaps mitigations=off init_on_alloc=0 audit=0 cryptomgr.notests no_timer_check";

/// Ends the emulator when it is dropped.
struct Emulator(Child);

impl Drop for Emulator {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Boots `image` with the disk `checks.ext4` of `folder`, and prints what the checks print. Fails
/// unless they all pass.
pub fn run(image: &Image, folder: &Path) -> Result<()> {
    let mut emulator = Emulator(command(image, folder)?.spawn().context("failed to start qemu")?);
    let output = emulator.0.stdout.take().context("qemu has no output")?;
    let (sender, lines) = mpsc::sync_channel(64);
    thread::spawn(move || {
        BufReader::new(output)
            .split(b'\n')
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    });

    let start = Instant::now();
    let why = loop {
        match lines.recv_timeout(SILENCE_MAX) {
            Ok(line) => {
                let line = String::from_utf8_lossy(&line);
                println!("   {:4} s  {}", start.elapsed().as_secs(), line.trim_end());
                if line.trim_end() == PASSED {
                    return Ok(());
                }
            }
            Err(RecvTimeoutError::Timeout) => {
                break format!("printed nothing for {} minutes", SILENCE_MAX.as_secs() / 60);
            }
            Err(RecvTimeoutError::Disconnected) => {
                break "ended before all checks had passed".to_owned();
            }
        }
    };

    let console = fs::read(folder.join("console.log")).unwrap_or_default();
    let console = String::from_utf8_lossy(&console);
    let console: Vec<&str> = console.lines().collect();
    println!(
        "\nthe end of the guest's console:\n{}",
        console[console.len().saturating_sub(CONSOLE_LINES_SHOWN)..].join("\n")
    );
    bail!("the guest {why}; look for FAILED above")
}

fn command(image: &Image, folder: &Path) -> Result<Command> {
    // Uses a link with a simple name, because qemu's option syntax cannot express every path.
    std::os::unix::fs::symlink(&image.disk, folder.join("root.ext4"))
        .context("failed to link the root disk")?;
    // setpriv makes qemu exit even if this process is killed.
    let mut qemu = steps::command_in(folder, &format!("setpriv --pdeathsig KILL {QEMU}"));
    qemu.arg("-kernel").arg(&image.kernel).args(["-append", KERNEL_ARGUMENTS]);
    qemu.env("TMPDIR", folder).stdin(Stdio::null()).stdout(Stdio::piped());
    Ok(qemu)
}
