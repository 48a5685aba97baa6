//! Measures the life of a build's container that runs nothing: create, start, wait and delete. The
//! peer is runc with the same root, namespaces, seccomp filter and limits.
//!
//! runc's configuration is copied from one of our own containers, which is started as a model. The
//! parts that only the model's shim can see (the staged root and the directories bound into it) are
//! recreated for runc. The rules of our seccomp filter are added.

use std::{
    fs,
    os::unix::fs::{chown, symlink},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, geteuid},
};
use serde_json::{Value, json};
use swell_sandbox::{
    shim,
    syscalls::{self, Condition, Rule},
};
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

use crate::{
    Setup,
    goal::Goal,
    process::{folder, installed, version},
    report::Report,
    sample::{Paired, ms},
};

/// How often both sides are measured, after a few warm-up rounds.
const ROUNDS: usize = 50;
const WARM_UP: usize = 3;

/// How long a container may take.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Limits of a build's phase, as a pipeline file gives them by default.
const MEMORY_BYTES: u64 = 2 << 30;
const CPU_CORES: u64 = 2;
const PIDS: u64 = 4096;
const CPU_PERIOD_US: u64 = 100_000;

/// The user id on the host that the container's root maps to.
const ID_BASE: u32 = 100_000;

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let runc = installed("runc", "runc")?;
    report.versions(&[("runc", version(&runc, &["--version"]).await?)]);
    let folder = folder()?;
    let place = Place::new(setup, folder.path())?;
    let bundle = place.runc_bundle().await.context("laying out the same container for runc")?;
    let mut rounds = Vec::new();
    for round in 0..setup.rounds(ROUNDS) + WARM_UP {
        let ours = place.swell_once(round).await.context("running a container with swell")?;
        let peer = place
            .runc_once(&runc, &bundle, round)
            .await
            .context("running a container with runc")?;
        if round >= WARM_UP {
            rounds.push(Paired { ours: ms(ours), peer: ms(peer) });
        }
    }

    report.compared(
        "create, start, run true, delete",
        &rounds,
        "ms",
        Some(Goal::MaxRatio(0.7)),
        "runc; user namespace, seccomp, memory, cpu and pids limits",
    )
}

/// A directory in which containers are run, one after the other.
pub struct Place {
    swell: PathBuf,
    folder: PathBuf,
    /// runc's state directory. It is in memory, like our own state and like the usual `/run/runc`.
    runc_state: TempDir,
}

impl Place {
    /// Creates the subdirectories in `folder`.
    pub fn new(setup: &Setup, folder: &Path) -> Result<Self> {
        ensure!(geteuid().is_root(), "containers need root: run this benchmark as root");
        for name in ["workspace", "out"] {
            fs::create_dir(folder.join(name))?;
        }
        let runc_state =
            TempDir::new_in("/dev/shm").context("failed to make a directory in /dev/shm")?;
        Ok(Self { swell: setup.swell.clone(), folder: folder.to_owned(), runc_state })
    }

    /// The specification that a build's phase writes for its shim.
    fn spec(&self, name: &str, command: &[&str]) -> Value {
        let bind = |from: &str, to: &str| json!({ "source": self.folder.join(from), "destination": to, "read_only": false, "owned_by_container": true });
        json!({
            "command": command,
            "env": { "CI": "true", "LC_ALL": "C.UTF-8" },
            "cwd": "/workspace",
            "kind": { "container": { "binds": [bind("workspace", "/workspace"), bind("out", "/out")] } },
            "limits": { "memory_bytes": MEMORY_BYTES, "cpu_cores": CPU_CORES, "pids": PIDS, "nofile": 65_536 },
            "time_limit": "60s",
            "stop": { "signal": "TERM", "timeout": "3s" },
            "output": { "head": { "limit_bytes": 256 << 20 } },
            "cgroup": cgroup(name),
        })
    }

    fn start_shim(&self, name: &str, command: &[&str]) -> Result<(PathBuf, Child)> {
        let dir = self.folder.join(name);
        fs::create_dir(&dir)?;
        fs::write(dir.join("spec.json"), self.spec(name, command).to_string())?;
        let mut child = Command::new(&self.swell);
        child
            .arg("shim")
            .arg(&dir)
            .env_clear()
            .envs(shim::ENVIRONMENT)
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        Ok((dir, child.spawn().context("failed to start a shim")?))
    }

    /// Times one of our containers, from creating its directory to the exit of its shim.
    pub async fn swell_once(&self, round: usize) -> Result<Duration> {
        let started = Instant::now();
        let (dir, mut shim) = self.start_shim(&format!("swell-{round}"), &["/bin/true"])?;
        let status = timeout(WAIT_MAX, shim.wait()).await.context("the shim does not end")??;
        let took = started.elapsed();
        let exit: Value =
            serde_json::from_slice(&fs::read(dir.join("exit.json")).context("no exit record")?)?;
        let log = fs::read_to_string(dir.join("shim.log")).unwrap_or_default();
        ensure!(
            status.success() && exit["outcome"] == json!({ "exited": 0 }),
            "the container failed: {exit} {log}"
        );
        fs::remove_dir_all(&dir)?;
        Ok(took)
    }

    /// Times one container run by runc.
    pub async fn runc_once(&self, runc: &Path, bundle: &Path, round: usize) -> Result<Duration> {
        let started = Instant::now();
        let mut command = Command::new(runc);
        command.arg("--root").arg(self.runc_state.path()).arg("run").arg("--bundle").arg(bundle);
        command
            .arg(format!("swell-bench-{}-{round}", std::process::id()))
            .env_clear()
            .kill_on_drop(true);

        let output = timeout(WAIT_MAX, command.output()).await.context("runc does not end")??;
        ensure!(
            output.status.success(),
            "runc failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(started.elapsed())
    }

    /// Creates a bundle from which runc makes the same container as our shim.
    pub async fn runc_bundle(&self) -> Result<PathBuf> {
        let (dir, mut shim) = self.start_shim("model", &["/bin/sleep", "60"])?;
        let copied = self.copy_model(&dir).await;
        // SIGUSR1 asks a shim to kill its command.
        let pid = Pid::from_raw(i32::try_from(shim.id().context("the shim ended")?)?);
        kill(pid, Signal::SIGUSR1).context("failed to end the model")?;
        timeout(WAIT_MAX, shim.wait()).await.context("the model does not end")??;
        copied
    }

    async fn copy_model(&self, dir: &Path) -> Result<PathBuf> {
        let deadline = Instant::now() + WAIT_MAX;
        let (config, root) = loop {
            if let Some(found) = running(dir) {
                break found;
            }
            ensure!(
                Instant::now() < deadline,
                "the model does not run: {}",
                fs::read_to_string(dir.join("shim.log"))?
            );
            sleep(Duration::from_millis(20)).await;
        };

        let bundle = self.folder.join("runc");
        let rootfs = bundle.join("rootfs");
        fs::create_dir(&bundle)?;
        fs::create_dir(&rootfs)?;
        copy_root(&root, &rootfs)?;

        let config = self.for_runc(config, &rootfs)?;
        fs::write(bundle.join("config.json"), config.to_string())?;
        Ok(bundle)
    }

    fn for_runc(&self, mut config: Value, rootfs: &Path) -> Result<Value> {
        config["root"]["path"] = json!(rootfs);
        config["process"]["args"] = json!(["/bin/true"]);
        config["linux"]["cgroupsPath"] = json!(cgroup("runc"));
        config["linux"]["seccomp"] = seccomp();

        let resources = &mut config["linux"]["resources"];
        resources["memory"] = json!({ "limit": MEMORY_BYTES });
        resources["cpu"] = json!({ "quota": CPU_CORES * CPU_PERIOD_US, "period": CPU_PERIOD_US });
        resources["pids"] = json!({ "limit": PIDS });

        let mounts = config["mounts"].as_array_mut().context("a configuration without mounts")?;
        // The shim binds most of these directories itself, so the copied configuration lacks them.
        for entry in fs::read_dir(rootfs.join("etc"))? {
            let entry = entry?;
            let options = ["rbind", "nosuid", "nodev", "ro"];
            let path = json!(Path::new("/etc").join(entry.file_name()));
            if entry.file_type()?.is_dir()
                && mounts.iter().all(|mount| mount["destination"] != path)
            {
                mounts.push(json!({ "destination": path, "type": "bind", "source": path, "options": options }));
            }
        }

        for mount in mounts {
            let destination =
                mount["destination"].as_str().context("a mount without a destination")?.to_owned();
            // Mount points are created here, because the container's root cannot create them in
            // directories that it does not own.
            fs::create_dir_all(rootfs.join(destination.trim_start_matches('/')))?;
            if let Some(name) =
                ["workspace", "out"].into_iter().find(|name| destination == format!("/{name}"))
            {
                mount["source"] = json!(self.folder.join(name));
            }
            if let Some(options) = mount["options"].as_array_mut() {
                // The runc of Debian 12 does not know this option yet.
                options.retain(|option| option != "rro");
            }
        }
        Ok(config)
    }
}

/// Our seccomp filter in the format of the OCI runtime specification.
fn seccomp() -> Value {
    let condition = |condition: &Condition| match condition {
        Condition::Equal { index, value } => {
            json!({ "index": index, "value": value, "op": "SCMP_CMP_EQ" })
        }
        Condition::NotEqual { index, value } => {
            json!({ "index": index, "value": value, "op": "SCMP_CMP_NE" })
        }
        Condition::MaskedEqual { index, mask, value } => {
            json!({ "index": index, "value": mask, "valueTwo": value, "op": "SCMP_CMP_MASKED_EQ" })
        }
    };

    let rule = |rule: &Rule| {
        let action = if rule.errno.is_some() { "SCMP_ACT_ERRNO" } else { "SCMP_ACT_ALLOW" };
        let args = Value::from_iter(rule.conditions.iter().map(condition));
        json!({ "names": [rule.name], "action": action, "errnoRet": rule.errno, "args": args })
    };

    // All unconditional calls share one entry, as in Docker's profile. runc would be slower with an
    // entry for each.
    let (plain, narrowed): (Vec<_>, Vec<_>) =
        syscalls::rules().into_iter().partition(|rule| rule.conditions.is_empty());
    let plain = json!({ "names": Value::from_iter(plain.iter().map(|rule| rule.name)), "action": "SCMP_ACT_ALLOW" });
    let rules = Value::from_iter(narrowed.iter().map(rule).chain([plain]));
    json!({ "defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": nix::libc::ENOSYS, "syscalls": rules })
}

/// The configuration of the container that the shim in `dir` runs, and its root as seen from here.
fn running(dir: &Path) -> Option<(Value, PathBuf)> {
    let process =
        |file| Some(PathBuf::from(format!("/proc/{}", shim::read_process(dir, file).ok()??.pid)));
    let shim = process(shim::SHIM_PID_FILE)?;
    let child = process(shim::CHILD_PID_FILE)?;
    // Waits until the child has executed the command. Before that, its root is still being set up.
    if fs::read_to_string(child.join("comm")).ok()?.trim() != "sleep" {
        return None;
    }
    // The shim mounts its own tmpfs over one of the machine's top-level directories.
    let mut places = fs::read_dir(shim.join("root")).ok()?.flatten();
    let config = places.find_map(|place| fs::read(place.path().join("bundle/config.json")).ok())?;
    Some((serde_json::from_slice(&config).ok()?, child.join("root")))
}

/// Copies the directories and links at the top of a root and in its `/etc`, and the files in
/// `/etc`.
fn copy_root(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_symlink() {
            symlink(fs::read_link(entry.path())?, target)?;
        } else if kind.is_dir() {
            fs::create_dir(target)?;
        }
    }

    for entry in fs::read_dir(from.join("etc"))? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join("etc").join(entry.file_name());
        if kind.is_symlink() {
            symlink(fs::read_link(entry.path())?, target)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), target)?;
        } else if kind.is_dir() {
            fs::create_dir(target)?;
        }
    }

    // The container's root needs to own the directory, to create any missing mount points.
    chown(to, Some(ID_BASE), Some(ID_BASE)).context("failed to hand over the root")?;
    if !to.join("etc").is_dir() {
        bail!("the model's root has no /etc");
    }
    Ok(())
}

fn cgroup(name: &str) -> String {
    format!("/groundswell/bench-{}-{name}", std::process::id())
}
