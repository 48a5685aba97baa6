//! Tests of control groups against sample mount tables and plain files.

use super::*;

const HYBRID: &str = "\
25 1 0:22 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755
26 25 0:23 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
27 25 0:24 / /sys/fs/cgroup/memory rw,relatime shared:5 - cgroup cgroup rw,memory
28 25 0:25 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd
29 25 0:26 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw
";

#[test]
fn controllers_that_share_a_mount_share_a_folder() {
    let group =
        Cgroup::with_hierarchies("/groundswell/a", Hierarchies::parse(HYBRID).unwrap()).unwrap();
    let dirs = group.dirs(&V1_CONTROLLERS);
    let expected =
        ["/sys/fs/cgroup/cpu,cpuacct/groundswell/a", "/sys/fs/cgroup/memory/groundswell/a"];
    assert_eq!(dirs, expected.map(PathBuf::from));
    assert!(matches!(group.dir_of("pids"), Err(CgroupError::NoController("pids"))));
}

#[test]
fn only_version_2_mounted_is_version_2() {
    let text = "30 1 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
    assert_eq!(Hierarchies::parse(text).unwrap(), Hierarchies::V2("/sys/fs/cgroup".into()));
    let stray = format!("{text}31 1 0:27 / /run/net_cls rw - cgroup net_cls rw,net_cls\n");
    assert_eq!(Hierarchies::parse(&stray).unwrap(), Hierarchies::V2("/sys/fs/cgroup".into()));
    assert!(matches!(Hierarchies::parse(""), Err(CgroupError::NotMounted)));
}

#[test]
fn path_that_could_hit_others_is_refused() {
    let hierarchies = Hierarchies::parse(HYBRID).unwrap();
    for path in ["", "/", "/a", "a/b", "/a/../b", "//", "/a/b\n"] {
        assert!(Cgroup::with_hierarchies(path, hierarchies.clone()).is_err(), "{path}");
    }
}

/// Uses plain files as a version 2 tree, and compares what is written with the kernel's
/// documentation.
#[test]
fn version_2_limits_are_written_as_documented() {
    let root = tempfile::tempdir().unwrap();
    let group = Cgroup::with_hierarchies("/groundswell/a", Hierarchies::V2(root.path().to_owned()))
        .unwrap();
    group.create().unwrap();

    let dir = root.path().join("groundswell/a");
    group.limit(&Limits { memory_bytes: Some(1), ..Limits::default() }).unwrap();
    assert!(!dir.join("memory.swap.max").exists(), "the kernel would have refused to create it");
    fs::write(dir.join("memory.swap.max"), "max").unwrap();
    group
        .limit(&Limits {
            memory_bytes: Some(1 << 20),
            cpu_cores: Some(1.5),
            pids: Some(7),
            nofile: None,
        })
        .unwrap();

    let read = |name| fs::read_to_string(dir.join(name)).unwrap();
    assert_eq!((read("memory.max"), read("memory.swap.max")), ("1048576".into(), "0".into()));
    assert_eq!((read("cpu.max"), read("pids.max")), ("150000 100000".into(), "7".into()));
    fs::write(dir.join("cpu.stat"), "usage_usec 4200\nuser_usec 1\n").unwrap();
    fs::write(dir.join("memory.events"), "oom 3\noom_kill 2\n").unwrap();
    fs::write(dir.join("memory.peak"), "99\n").unwrap();
    fs::write(dir.join("memory.stat"), "anon_thp 1\nanon 40\nfile 50\n").unwrap();
    assert_eq!(group.anonymous_bytes(), Some(40));
    assert_eq!(
        group.usage(),
        Usage { memory_peak_bytes: Some(99), cpu_ms: Some(4), oom_kills: 2, refused_forks: 0 }
    );
}

#[test]
fn processes_are_found_in_groups_below() {
    let root = tempfile::tempdir().unwrap();
    let group = Cgroup::with_hierarchies("/groundswell/a", Hierarchies::V2(root.path().to_owned()))
        .unwrap();
    let mut expected = BTreeSet::new();
    for (pid, below) in [(7, ""), (8, "b/c")] {
        let dir = root.path().join("groundswell/a").join(below);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("cgroup.procs"), format!("{pid}\n")).unwrap();
        expected.insert(pid);
        assert_eq!(group.pids(), expected);
    }
}
