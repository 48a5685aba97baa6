//! Control groups: creates a named group in every hierarchy of this machine, sets its limits, reads
//! its usage, and kills its processes. Supports version 1, hybrid (version 1 controllers beside an
//! empty version 2 tree) and pure version 2.
//!
//! Source of the file formats: the kernel's Documentation/admin-guide/cgroup-v1 and cgroup-v2.rst.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Component, Path, PathBuf},
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde::{Deserialize, Serialize};

use swell_system::{
    backoff::Backoff,
    files::{FileError, failed},
};

/// Why a control group could not be used.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// The path is not one that this program may create.
    #[error(
        "`{0}` is not a control group path: it must be absolute, with at least two plain parts, such as `/groundswell/builds/b1`"
    )]
    Path(String),
    /// The mount table could not be read.
    #[error("failed to look for control groups in /proc/self/mountinfo")]
    Mounts(#[source] io::Error),
    /// No control group hierarchy is mounted.
    #[error(
        "no control groups are mounted on this machine; mount /sys/fs/cgroup, or run without isolation in `swell dev`"
    )]
    NotMounted,
    /// A requested limit needs a controller that is not available.
    #[error(
        "the `{0}` controller of control groups is not available here; enable it in the kernel, or leave out that limit"
    )]
    NoController(&'static str),
    /// A file operation failed.
    #[error("{0}; running as root in a writable control group tree is required")]
    File(#[from] FileError),
    /// A group that should be used exclusively already contains processes.
    #[error(
        "control group {path} is in use by {count} processes; stop them, or use another control group"
    )]
    InUse {
        /// Path of the group below the control group tree.
        path: String,
        /// Number of processes in the group.
        count: usize,
    },
    /// Processes remain although they were killed.
    #[error(
        "{count} processes in control group {path} cannot be killed; they are \
         probably blocked in a system call, such as on an unreachable network disk"
    )]
    Undead {
        /// Path of the group below the control group tree.
        path: String,
        /// Number of processes that remain.
        count: usize,
    },
}

/// The limits of a group. A field that is `None` is unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Memory in bytes; swap is never allowed on top of it.
    pub memory_bytes: Option<u64>,
    /// Processor time in cores: 2.0 is two whole ones.
    pub cpu_cores: Option<f64>,
    /// Processes and threads at once.
    pub pids: Option<u64>,
    /// Open files of each process. This is an rlimit, not a control group limit.
    pub nofile: Option<u64>,
}

/// The window over which a share of processor time is enforced, in microseconds: the kernel's
/// default.
pub const CPU_PERIOD_US: u64 = 100_000;

impl Limits {
    /// The processor quota in microseconds of each [`CPU_PERIOD_US`]; the kernel accepts no less
    /// than 1,000.
    pub fn cpu_quota_us(&self) -> Option<u64> {
        self.cpu_cores.map(|cores| ((cores * CPU_PERIOD_US as f64) as u64).max(1000))
    }
}

/// The resource usage of a group. A field is `None` if its controller is not available.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Peak memory usage, in bytes.
    pub memory_peak_bytes: Option<u64>,
    /// Processor time, user and system, in milliseconds.
    pub cpu_ms: Option<u64>,
    /// Processes that the kernel killed because the group's memory limit was reached.
    pub oom_kills: u64,
    /// Processes and threads that could not start because a limit on their number was reached.
    pub refused_forks: u64,
}

/// The version 1 controllers that our groups join. The list matches libcontainer's, so that both
/// use the same directories.
const V1_CONTROLLERS: [&str; 7] =
    ["cpu", "cpuacct", "memory", "pids", "freezer", "devices", "blkio"];
/// The version 1 controllers that only libcontainer joins. Their groups are created and removed
/// with the others.
const V1_CONTAINERS_ONLY: [&str; 5] = ["cpuset", "hugetlb", "net_cls", "net_prio", "perf_event"];
const V2_CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// The hierarchies that this machine has mounted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hierarchies {
    /// Version 1 or hybrid: a mount point for each controller.
    V1(Vec<(String, PathBuf)>),
    /// Pure version 2: one mount point.
    V2(PathBuf),
}

impl Hierarchies {
    /// Reads the mount table.
    pub fn detect() -> Result<Self, CgroupError> {
        Self::parse(&fs::read_to_string("/proc/self/mountinfo").map_err(CgroupError::Mounts)?)
    }

    /// Parses *mountinfo* (proc(5)). Each line has the mount's fields, then ` - `, then type,
    /// source and super options.
    fn parse(mountinfo: &str) -> Result<Self, CgroupError> {
        let mut v1 = Vec::new();
        let mut v2 = None;
        for line in mountinfo.lines() {
            let Some((mount, filesystem)) = line.split_once(" - ") else { continue };
            let Some(point) = mount.split(' ').nth(4) else { continue };
            let mut fields = filesystem.split(' ');
            match fields.next() {
                // Use the same rule as libcontainer. Some programs mount a version 1 controller
                // such as `net_cls` elsewhere.
                Some("cgroup2") if point == "/sys/fs/cgroup" => return Ok(Self::V2(point.into())),
                Some("cgroup2") => v2 = v2.or_else(|| Some(PathBuf::from(point))),
                Some("cgroup") => {
                    let options = fields.nth(1).unwrap_or_default();
                    for controller in V1_CONTROLLERS.iter().chain(&V1_CONTAINERS_ONLY) {
                        let known =
                            v1.iter().any(|(name, _): &(String, PathBuf)| name == controller);
                        if !known && options.split(',').any(|option| option == *controller) {
                            v1.push(((*controller).to_owned(), PathBuf::from(point)));
                        }
                    }
                }
                _ => {}
            }
        }

        match (v1.is_empty(), v2) {
            (false, _) => Ok(Self::V1(v1)),
            (true, Some(point)) => Ok(Self::V2(point)),
            (true, None) => Err(CgroupError::NotMounted),
        }
    }
}

/// A control group, identified by its path below the root of every hierarchy. This value does not
/// own the group.
#[derive(Debug, Clone)]
pub struct Cgroup {
    path: String,
    pub(crate) hierarchies: Hierarchies,
}

impl Cgroup {
    /// Refers to the group at the absolute `path`, such as `/groundswell/builds/b12-1-build`,
    /// without creating it.
    pub fn new(path: &str) -> Result<Self, CgroupError> {
        Self::with_hierarchies(path, Hierarchies::detect()?)
    }

    pub(crate) fn with_hierarchies(
        path: &str,
        hierarchies: Hierarchies,
    ) -> Result<Self, CgroupError> {
        let error = || CgroupError::Path(path.to_owned());
        let relative = path.strip_prefix('/').ok_or_else(error)?;
        let parts = Path::new(relative).components().collect::<Vec<_>>();
        let plain = parts.iter().all(|part| matches!(part, Component::Normal(_)));
        if !plain || parts.len() < 2 || path.contains('\n') {
            return Err(error());
        }
        Ok(Self { path: relative.to_owned(), hierarchies })
    }

    /// The parent of this group.
    pub(crate) fn parent(&self) -> Result<Self, CgroupError> {
        let (above, _) = self.path.rsplit_once('/').unwrap_or_default();
        Self::with_hierarchies(&format!("/{above}"), self.hierarchies.clone())
    }

    /// Describes the control group version and the available controllers, for display.
    pub fn describe(&self) -> String {
        match &self.hierarchies {
            Hierarchies::V2(_) => "version 2".to_owned(),
            Hierarchies::V1(mounts) => {
                let names = mounts
                    .iter()
                    .map(|(name, _)| name.as_str())
                    .filter(|name| V1_CONTROLLERS.contains(name));
                format!("version 1 with {}", names.collect::<Vec<_>>().join(", "))
            }
        }
    }

    /// The directories of this group, without duplicates (controllers may share a mount).
    fn dirs(&self, controllers: &[&str]) -> Vec<PathBuf> {
        match &self.hierarchies {
            Hierarchies::V2(point) => vec![point.join(&self.path)],
            Hierarchies::V1(mounts) => mounts
                .iter()
                .filter(|(controller, _)| controllers.contains(&controller.as_str()))
                .map(|(_, point)| point.join(&self.path))
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect(),
        }
    }

    fn all_dirs(&self) -> Vec<PathBuf> {
        self.dirs(&[V1_CONTROLLERS.as_slice(), &V1_CONTAINERS_ONLY].concat())
    }

    pub(crate) fn dir_of(&self, controller: &'static str) -> Result<PathBuf, CgroupError> {
        self.dirs(&[controller]).pop().ok_or(CgroupError::NoController(controller))
    }

    /// Creates the group in every hierarchy. It is not an error if the group exists.
    pub fn create(&self) -> Result<(), CgroupError> {
        // Create libcontainer's directories too, because it would fail if another shim removed a
        // shared parent at the same moment.
        for dir in self.all_dirs() {
            create_dir_against_removers(&dir).map_err(failed("create", &dir))?;
        }

        if let Hierarchies::V2(point) = &self.hierarchies {
            let mut parent = point.clone();
            for part in Path::new(&self.path).parent().into_iter().flat_map(Path::components) {
                enable_v2_controllers(&parent);
                parent.push(part);
            }
            enable_v2_controllers(&parent);
        }
        Ok(())
    }

    /// Sets the limits. The group must exist.
    pub fn limit(&self, limits: &Limits) -> Result<(), CgroupError> {
        let v2 = matches!(self.hierarchies, Hierarchies::V2(_));
        if let Some(bytes) = limits.memory_bytes {
            let dir = self.dir_of("memory")?;
            if v2 {
                write(&dir.join("memory.max"), bytes)?;
                write_if_there(&dir.join("memory.swap.max"), 0)?;
            } else {
                write(&dir.join("memory.limit_in_bytes"), bytes)?;
                write_if_there(&dir.join("memory.memsw.limit_in_bytes"), bytes)?;
            }
        }

        if let Some(quota) = limits.cpu_quota_us() {
            let dir = self.dir_of("cpu")?;
            if v2 {
                write(&dir.join("cpu.max"), format!("{quota} {CPU_PERIOD_US}"))?;
            } else {
                write(&dir.join("cpu.cfs_period_us"), CPU_PERIOD_US)?;
                write(&dir.join("cpu.cfs_quota_us"), quota)?;
            }
        }

        if let Some(pids) = limits.pids {
            write(&self.dir_of("pids")?.join("pids.max"), pids)?;
        }
        Ok(())
    }

    /// Makes the group's processes the first that the kernel kills for memory, and gives them a
    /// quarter of the usual share of busy processors. The children of those processes inherit both.
    pub fn give_way(&self) -> Result<(), CgroupError> {
        for pid in self.pids() {
            // The process may have just ended.
            fs::write(format!("/proc/{pid}/oom_score_adj"), "1000").ok();
        }
        let dir = self.dir_of("cpu")?;
        match self.hierarchies {
            Hierarchies::V2(_) => write_if_there(&dir.join("cpu.weight"), 25),
            _ => write_if_there(&dir.join("cpu.shares"), 256),
        }
    }

    /// Moves the calling process into the group. Its future children inherit the group.
    pub fn join(&self) -> Result<(), CgroupError> {
        for dir in self.dirs(&V1_CONTROLLERS) {
            write(&dir.join("cgroup.procs"), 0)?;
        }
        Ok(())
    }

    /// Every process in the group and in groups below it.
    pub fn pids(&self) -> BTreeSet<i32> {
        let mut pids = BTreeSet::new();
        for dir in self.all_dirs() {
            for dir in tree(&dir) {
                let text = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
                // A process outside our pid namespace is listed as 0, and kill(2) would take that
                // to mean our own process group.
                pids.extend(
                    text.lines().filter_map(|line| line.parse().ok()).filter(|pid: &i32| *pid > 0),
                );
            }
        }
        pids
    }

    /// Kills all processes in the group with SIGKILL, and waits up to `max_wait` for the group to
    /// become empty. A missing group counts as empty. Zombies that the caller must still reap have
    /// left the group, so they count as gone.
    pub fn kill_all(&self, max_wait: Duration) -> Result<(), CgroupError> {
        let started = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
        loop {
            let pids = self.pids();
            if pids.is_empty() {
                return Ok(());
            }
            self.kill_once(&pids);
            if started.elapsed() > max_wait {
                return Err(CgroupError::Undead { path: self.path.clone(), count: pids.len() });
            }
            std::thread::sleep(backoff.next_delay());
        }
    }

    /// Kills each process once. On version 1 the group is frozen meanwhile, so that no process
    /// escapes by forking.
    fn kill_once(&self, pids: &BTreeSet<i32>) {
        let signal_all = |pids: &BTreeSet<i32>| {
            for pid in pids {
                // ESRCH means that the process has already exited, which is fine.
                kill(Pid::from_raw(*pid), Signal::SIGKILL).ok();
            }
        };
        if let Hierarchies::V2(point) = &self.hierarchies
            && fs::write(point.join(&self.path).join("cgroup.kill"), "1").is_ok()
        {
            return;
        }

        let freezer = match &self.hierarchies {
            Hierarchies::V1(_) => self.dir_of("freezer").ok().map(|dir| dir.join("freezer.state")),
            Hierarchies::V2(_) => None,
        };
        let frozen = freezer.as_ref().is_some_and(|file| fs::write(file, "FROZEN").is_ok());
        signal_all(pids);
        if frozen {
            signal_all(&self.pids());
        }
        if let Some(Err(error)) = freezer.map(|file| fs::write(file, "THAWED"))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(cgroup = %self.path, %error, "failed to thaw a control group");
        }
    }

    /// What the group has used so far. Call it before [`Cgroup::remove`].
    pub fn usage(&self) -> Usage {
        let refused_forks = self
            .dir_of("pids")
            .ok()
            .and_then(|dir| field(dir.join("pids.events"), "max "))
            .unwrap_or(0);

        match &self.hierarchies {
            Hierarchies::V2(point) => {
                let dir = point.join(&self.path);
                Usage {
                    memory_peak_bytes: number(dir.join("memory.peak")),
                    cpu_ms: self.cpu_us().map(|us| us / 1000),
                    oom_kills: field(dir.join("memory.events"), "oom_kill ").unwrap_or(0),
                    refused_forks,
                }
            }
            Hierarchies::V1(_) => {
                let memory = self.dir_of("memory").ok();
                let peak =
                    memory.as_ref().and_then(|dir| number(dir.join("memory.max_usage_in_bytes")));
                let oom = memory.and_then(|dir| field(dir.join("memory.oom_control"), "oom_kill "));
                Usage {
                    memory_peak_bytes: peak,
                    cpu_ms: self.cpu_us().map(|us| us / 1000),
                    oom_kills: oom.unwrap_or(0),
                    refused_forks,
                }
            }
        }
    }

    /// The processor time so far, user and system, in microseconds.
    pub fn cpu_us(&self) -> Option<u64> {
        let dir = self.dir_of("cpuacct").ok()?;
        match self.hierarchies {
            Hierarchies::V2(_) => field(dir.join("cpu.stat"), "usage_usec "),
            Hierarchies::V1(_) => number(dir.join("cpuacct.usage")).map(|ns| ns / 1000),
        }
    }

    /// The anonymous memory in use now. It excludes the page cache, which grows with every file
    /// that the group reads or writes.
    pub fn anonymous_bytes(&self) -> Option<u64> {
        let key = match self.hierarchies {
            Hierarchies::V2(_) => "anon ",
            Hierarchies::V1(_) => "total_rss ",
        };
        field(self.dir_of("memory").ok()?.join("memory.stat"), key)
    }

    /// The anonymous and shared memory in use now, which the kernel cannot reclaim without swap.
    /// Databases keep their buffers in shared memory.
    pub fn held_bytes(&self) -> Option<u64> {
        let key = match self.hierarchies {
            Hierarchies::V2(_) => "shmem ",
            Hierarchies::V1(_) => "total_shmem ",
        };
        let shared = field(self.dir_of("memory").ok()?.join("memory.stat"), key);
        Some(self.anonymous_bytes()?.saturating_add(shared.unwrap_or_default()))
    }

    /// Whether any of the group's directories exists.
    pub fn exists(&self) -> bool {
        self.all_dirs().iter().any(|dir| dir.exists())
    }

    /// Removes the empty group from every hierarchy, and then its parents if they are unused.
    pub fn remove(&self) -> Result<(), CgroupError> {
        for dir in self.all_dirs() {
            for dir in tree(&dir).into_iter().rev() {
                remove_dir_when_idle(&dir).map_err(failed("remove", &dir))?;
            }
            // Stop at the first parent that is in use. The mount point itself is never empty.
            let levels = Path::new(&self.path).components().count();
            for parent in dir.ancestors().skip(1).take(levels - 1) {
                if fs::remove_dir(parent).is_err() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Reads a file that holds one number.
fn number(path: PathBuf) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Reads the number on the line that begins with `key`.
fn field(path: PathBuf, key: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key)?.trim().parse().ok())
}

/// `dir` and all directories below it, parents first. The tree is shallow, because our groups have
/// no children unless a service created some.
fn tree(dir: &Path) -> Vec<PathBuf> {
    let Ok(metadata) = dir.metadata() else { return Vec::new() };
    let mut found = vec![dir.to_owned()];
    // Each subdirectory adds one to the link count, so a count of 2 means that there are none. This
    // avoids listing about thirty files.
    if metadata.nlink() == 2 {
        return found;
    }

    let mut next = 0;
    while next < found.len() {
        let children = fs::read_dir(&found[next]).into_iter().flatten().flatten();
        let children = children
            .filter(|child| child.file_type().is_ok_and(|kind| kind.is_dir()))
            .map(|child| child.path());
        let children = children.collect::<Vec<_>>();
        found.extend(children);
        next += 1;
    }
    found
}

/// Creates `dir`, and retries if another shim removes a shared parent concurrently. That can happen
/// between creating the parent and creating the child, or inside `create_dir_all` between finding
/// that the parent exists and checking that it is a directory.
fn create_dir_against_removers(dir: &Path) -> io::Result<()> {
    let mut last = Ok(());
    for _ in 0..20 {
        last = fs::create_dir_all(dir);
        match &last {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists
                ) => {}
            _ => return last,
        }
    }
    last
}

/// Removes a group's directory, and retries on EBUSY. The kernel reports a group as busy for a
/// moment after its last process exits.
fn remove_dir_when_idle(dir: &Path) -> io::Result<()> {
    let started = Instant::now();
    loop {
        match fs::remove_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error)
                if error.raw_os_error() == Some(libc::EBUSY)
                    && started.elapsed() < Duration::from_secs(2) =>
            {
                std::thread::sleep(Duration::from_millis(5));
            }
            result => return result,
        }
    }
}

/// Enables the controllers for the children of `parent`. Best effort: a missing controller causes
/// an error later, when its limit is set.
fn enable_v2_controllers(parent: &Path) {
    for controller in V2_CONTROLLERS {
        if let Err(error) =
            fs::write(parent.join("cgroup.subtree_control"), format!("+{controller}"))
        {
            tracing::debug!(parent = %parent.display(), controller, %error, "failed to enable a controller");
        }
    }
}

fn write(path: &Path, value: impl ToString) -> Result<(), CgroupError> {
    Ok(fs::write(path, value.to_string()).map_err(failed("write", path))?)
}

/// Writes a file that exists only if swap accounting is on. Writing a missing file would try to
/// create it and fail with EACCES.
fn write_if_there(path: &Path, value: u64) -> Result<(), CgroupError> {
    if path.exists() { write(path, value) } else { Ok(()) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
