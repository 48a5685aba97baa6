//! `cargo xtask vm`: the package on Debian 12 with systemd, in an emulated machine without a network. `xtask/vm/trial` says what is tried there.

use std::{
    fs::{self, File},
    io::Write as _,
    path::Path,
    process::Stdio,
};

use anyhow::{Result, ensure};

use crate::{Usage, dist, setup, steps};

/// Beyond the least system: a kernel, systemd, what the package recommends, and the trial's web server.
const PACKAGES: &str = "linux-image-cloud-amd64,systemd-sysv,dbus,git,e2fsprogs,busybox";

const QEMU: &str = "timeout --foreground 30m qemu-system-x86_64 -accel tcg -smp 1 -m 2048 -nodefaults -nic none -display none -no-reboot \
    -chardev stdio,id=console,logfile=console.log -serial chardev:console -drive file=disk,format=raw,if=virtio,cache=unsafe \
    -kernel ../debian/vmlinuz -initrd ../debian/initrd.img -append";
const KERNEL: &str = "root=/dev/vda rw console=ttyS0 quiet panic=-1 systemd.hostname=trial systemd.wants=trial.service \
    systemd.mask=serial-getty@ttyS0.service";

/// Takes the options of `cargo xtask dist`. Only the first run needs Debian's archive.
pub fn run(options: &dist::Options) -> Result<()> {
    let folder = options.out.clone().unwrap_or(steps::target_dir()?.join("vm"));
    let has = |tool: &&str| steps::output(steps::command_in(Path::new("/"), tool).arg("--version")).is_ok();
    if !setup::is_root() || !["debootstrap", "qemu-system-x86_64"].iter().all(has) {
        return Err(Usage("run it as root, after `apt-get install debootstrap qemu-system-x86`".to_owned()).into());
    }
    let work = folder.join("trial");
    let inside = |line: &str| steps::command_in(&work, line);
    steps::empty_folder(&work)?;
    if !folder.join("debian").exists() {
        // Its mounts end with it.
        steps::run(&mut inside(&format!("unshare --mount debootstrap --variant=minbase --include={PACKAGES} bookworm debian")))?;
        fs::rename(work.join("debian"), folder.join("debian"))?;
    }

    let (first, package) = dist::run(&dist::Options { out: Some(work.join("first")), ..options.clone() })?;
    // Another file with the same behavior stands for the next build.
    fs::copy(first.join("bin/swell"), work.join("swell"))?;
    File::options().append(true).open(work.join("swell"))?.write_all(b"next")?;
    let (next, _) =
        dist::run(&dist::Options { binary: Some(work.join("swell")), out: Some(work.join("next")), ..options.clone() })?;
    steps::run(&mut inside("cp --archive --link ../debian root"))?;
    fs::rename(package, work.join("root/root/first.deb"))?;
    fs::rename(next, work.join("root/root/next"))?;
    fs::copy(steps::root().join("xtask/vm/trial"), work.join("root/root/trial"))?;
    fs::copy(steps::root().join("xtask/vm/trial.service"), work.join("root/etc/systemd/system/trial.service"))?;
    steps::run(&mut inside("mke2fs -q -t ext4 -E assume_storage_prezeroed=1 -d root disk 32G"))?;

    for boot in ["first", "second"] {
        steps::run(inside(QEMU).arg(KERNEL).stdin(Stdio::null()))?;
        let has_passed =
            String::from_utf8_lossy(&fs::read(work.join("console.log"))?).contains(&format!("== {boot} boot passed"));
        ensure!(has_passed, "the {boot} boot failed; its console and disk are in {}", work.display());
    }
    Ok(fs::remove_dir_all(&work)?)
}
