//! The prerequisites of a machine besides Rust. As root on Debian or Ubuntu they are installed with
//! apt. Otherwise the command lists exactly what is missing.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::{Usage, steps};

/// A prerequisite, the Debian package that provides it, and a way to detect it however it was
/// installed.
struct Need {
    package: &'static str,
    why: &'static str,
    sign: Sign,
}

/// An optional tool that saves time. It is installed if possible and mentioned otherwise, and its
/// absence is never an error.
struct Help {
    need: Need,
    /// The purpose that benefits from the tool, or `None` for all purposes.
    only: Option<Purpose>,
}

/// The purpose for which a machine is set up. Each purpose includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub enum Purpose {
    /// Building, and the demonstration.
    Build,
    /// Everything that CI runs, too.
    Test,
    /// The slow tests and the virtual machine, too.
    FullTest,
}

enum Sign {
    /// A program on PATH or in the system's program directories.
    Program(&'static str),
    /// A file with this name prefix in one of these directories. A `*` in a directory matches any
    /// one name.
    File(&'static [&'static str], &'static str),
}

const NEEDS: &[Need] = &[
    Need { package: "git", why: "fetches and serves repositories", sign: Sign::Program("git") },
    Need {
        package: "e2fsprogs",
        why: "makes the disks of builds",
        sign: Sign::File(&["/usr/sbin", "/sbin"], "mke2fs"),
    },
    Need {
        package: "tzdata",
        why: "has the time zones of scheduled builds",
        sign: Sign::File(&["/usr/share/zoneinfo"], "tzdata.zi"),
    },
    Need { package: "make", why: "builds RocksDB and the samples", sign: Sign::Program("make") },
    Need { package: "g++", why: "compiles RocksDB", sign: Sign::Program("c++") },
    Need { package: "clang", why: "reads C headers for bindings", sign: Sign::Program("clang") },
    Need { package: "nodejs", why: "builds the dashboard", sign: Sign::Program("node") },
    Need { package: "npm", why: "installs the dashboard's packages", sign: Sign::Program("npm") },
    Need { package: "pkg-config", why: "finds libseccomp", sign: Sign::Program("pkg-config") },
    Need {
        package: "libseccomp-dev",
        why: "system call filters of the sandbox",
        sign: Sign::File(&["/usr/include", "/usr/local/include"], "seccomp.h"),
    },
    Need {
        package: "libclang-dev",
        why: "reads C headers for bindings",
        sign: Sign::File(
            &[
                "/usr/lib/llvm-*/lib",
                "/usr/lib/*-linux-gnu",
                "/usr/lib64",
                "/usr/lib",
                "/usr/local/lib",
            ],
            "libclang.so",
        ),
    },
    Need {
        package: "python3",
        why: "a service that the demo deploys",
        sign: Sign::File(&["/usr/bin"], "python3"),
    },
];

/// Prerequisites that only tests need. Debian may start the daemons among them, but tests start
/// their own on other ports.
const TEST_NEEDS: &[Need] = &[
    Need { package: "nftables", why: "private networks", sign: Sign::Program("nft") },
    Need { package: "iproute2", why: "network namespaces in tests", sign: Sign::Program("ip") },
    Need {
        package: "curl",
        why: "verifies certificates as other clients do",
        sign: Sign::Program("curl"),
    },
    Need {
        package: "xfsprogs",
        why: "makes a disk with reflinks",
        sign: Sign::Program("mkfs.xfs"),
    },
    Need {
        package: "git-lfs",
        why: "fetches large files of sources",
        sign: Sign::Program("git-lfs"),
    },
    Need {
        package: "openssh-server",
        why: "serves repositories to deploy keys",
        sign: Sign::File(&["/usr/sbin"], "sshd"),
    },
    Need {
        package: "docker-registry",
        why: "serves the images that tests pull",
        sign: Sign::Program("docker-registry"),
    },
    Need {
        package: "busybox-static",
        why: "the shell of the images of tests",
        sign: Sign::File(&["/usr/share/doc"], "busybox-static"),
    },
    Need { package: "pebble", why: "the ACME authority of tests", sign: Sign::Program("pebble") },
    Need {
        package: "redis-tools",
        why: "tests run it, and make an image of it",
        sign: Sign::File(&["/usr/bin"], "redis-check-rdb"),
    },
    Need {
        package: "postgresql",
        why: "tests run it, and make an image of it",
        sign: Sign::File(&["/usr/lib/postgresql/*"], "bin"),
    },
    Need {
        package: "nginx",
        why: "tests run it, and make an image of it",
        sign: Sign::File(&["/usr/sbin"], "nginx"),
    },
    Need { package: "umoci", why: "makes images that tests deploy", sign: Sign::Program("umoci") },
    Need { package: "systemd", why: "checks the units", sign: Sign::Program("systemd-analyze") },
    Need {
        package: "systemd-container",
        why: "boots the machines on which tests install the program",
        sign: Sign::Program("systemd-nspawn"),
    },
    Need { package: "openssl", why: "signs bundles", sign: Sign::Program("openssl") },
    Need { package: "perl", why: "runs scripts of tests", sign: Sign::Program("perl") },
    Need {
        package: "chromium",
        why: "opens the dashboard in tests",
        sign: Sign::Program("chromium"),
    },
    Need {
        package: "procps",
        why: "finds the server that a test kills",
        sign: Sign::Program("pgrep"),
    },
    Need {
        package: "prometheus",
        why: "answers the queries of gates in tests, and checks the alert rules with promtool",
        sign: Sign::Program("promtool"),
    },
];

/// What only the slow tests and the virtual machine need.
const FULL_TEST_NEEDS: &[Need] = &[
    Need {
        package: "slowhttptest",
        why: "plays slow clients of the gateway",
        sign: Sign::Program("slowhttptest"),
    },
    Need {
        package: "mariadb-server",
        why: "a database whose snapshots are tested",
        sign: Sign::File(&["/usr/sbin"], "mariadbd"),
    },
    Need { package: "podman", why: "shows what a container gets", sign: Sign::Program("podman") },
    Need { package: "runc", why: "runs the containers of podman", sign: Sign::Program("runc") },
    Need { package: "jq", why: "reads what buildah built", sign: Sign::Program("jq") },
    Need {
        package: "libcap2-bin",
        why: "sets capabilities in images",
        sign: Sign::Program("setcap"),
    },
    Need { package: "bzip2", why: "packs archives for ADD", sign: Sign::Program("bzip2") },
    Need { package: "xz-utils", why: "packs archives for ADD", sign: Sign::Program("xz") },
    Need { package: "zstd", why: "packs archives for ADD", sign: Sign::Program("zstd") },
    Need { package: "haproxy", why: "sends the PROXY protocol", sign: Sign::Program("haproxy") },
    Need {
        package: "python3-grpcio",
        why: "a gRPC server and client",
        sign: Sign::File(&["/usr/lib/python3/dist-packages"], "grpc"),
    },
    Need {
        package: "mmdebstrap",
        why: "makes the Debian that the package is tried on",
        sign: Sign::Program("mmdebstrap"),
    },
    Need {
        package: "qemu-system-x86",
        why: "emulates its machine",
        sign: Sign::Program("qemu-system-x86_64"),
    },
    Need { package: "binutils", why: "strips the program for it", sign: Sign::Program("strip") },
    Need {
        package: "dpkg-dev",
        why: "unpacks Debian's sources in tests",
        sign: Sign::Program("dpkg-source"),
    },
    Need {
        package: "golang-go",
        why: "builds a project that tests deploy",
        sign: Sign::File(&["/usr/bin"], "gofmt"),
    },
    Need {
        package: "lighttpd",
        why: "a service that tests deploy",
        sign: Sign::File(&["/usr/sbin"], "lighttpd"),
    },
    Need {
        package: "nodejs",
        why: "a service that tests deploy",
        sign: Sign::File(&["/usr/bin"], "node"),
    },
    Need {
        package: "zlib1g-dev",
        why: "lighttpd, which a test builds",
        sign: Sign::File(&["/usr/include", "/usr/local/include"], "zlib.h"),
    },
    Need {
        package: "libpcre2-dev",
        why: "lighttpd, which a test builds",
        sign: Sign::File(&["/usr/include", "/usr/local/include"], "pcre2.h"),
    },
];

const HELPS: &[Help] = &[
    Help {
        need: Need {
            package: "ccache",
            why: "RocksDB is compiled once for all profiles and target directories",
            sign: Sign::File(&["/usr/lib/ccache"], "c++"),
        },
        only: None,
    },
    Help {
        need: Need {
            package: "python3-venv",
            why: "brings cargo-deny, cargo-nextest and typos prebuilt",
            sign: Sign::File(
                &["/usr/lib/python3*/ensurepip", "/usr/local/lib/python3*/ensurepip"],
                "__init__.py",
            ),
        },
        only: Some(Purpose::Test),
    },
];

impl Sign {
    fn is_there(&self) -> bool {
        match self {
            Sign::Program(name) => {
                let path = env::var_os("PATH").unwrap_or_default();
                let system = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"].map(PathBuf::from);
                env::split_paths(&path).chain(system).any(|folder| folder.join(name).is_file())
            }
            Sign::File(folders, beginning) => {
                // Also searches `LIBCLANG_PATH`, as the binding generator does.
                let named = if *beginning == "libclang.so" {
                    env::var_os("LIBCLANG_PATH").map(PathBuf::from)
                } else {
                    None
                };
                let folders = folders.iter().flat_map(|pattern| expand(pattern)).chain(named);
                folders
                    .into_iter()
                    .any(|folder| names_in(&folder).iter().any(|name| name.starts_with(beginning)))
            }
        }
    }
}

fn names_in(folder: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Expands the single `*` of a pattern to the existing names.
fn expand(pattern: &str) -> Vec<PathBuf> {
    let Some((before, after)) = pattern.split_once('*') else {
        return vec![PathBuf::from(pattern)];
    };
    let (folder, beginning) = before.rsplit_once('/').unwrap_or((".", before));
    let (ending, below) = after.split_once('/').unwrap_or((after, ""));
    let fits = |name: &String| name.starts_with(beginning) && name.ends_with(ending);
    names_in(Path::new(folder))
        .into_iter()
        .filter(fits)
        .map(|name| Path::new(folder).join(name).join(below))
        .collect()
}

fn needs(purpose: Purpose) -> impl Iterator<Item = &'static Need> {
    let of_tests = if purpose >= Purpose::Test { TEST_NEEDS } else { &[] };
    let of_full_tests = if purpose >= Purpose::FullTest { FULL_TEST_NEEDS } else { &[] };
    NEEDS.iter().chain(of_tests).chain(of_full_tests)
}

fn missing(purpose: Purpose) -> Vec<&'static Need> {
    needs(purpose).filter(|need| !need.sign.is_there()).collect()
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt as _;
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

fn missing_helps(purpose: Purpose) -> Vec<&'static Need> {
    let wanted = HELPS.iter().filter(|help| help.only.is_none_or(|only| only <= purpose));
    wanted.map(|help| &help.need).filter(|need| !need.sign.is_there()).collect()
}

/// Installs the missing prerequisites, or lists them and fails with exit code 2.
pub fn run(purpose: Purpose) -> Result<()> {
    let lacking = missing(purpose);
    let helps = missing_helps(purpose);
    if lacking.is_empty() && helps.is_empty() {
        println!("   all {} things needed are here", needs(purpose).count());
        return Ok(());
    }
    if is_root() && Sign::Program("apt-get").is_there() {
        let packages = lacking.iter().chain(&helps).map(|need| need.package);
        let install =
            |()| steps::run(apt("install").args(["-y", "--no-install-recommends"]).args(packages));
        match steps::run(&mut apt("update")).and_then(install) {
            Err(error) if lacking.is_empty() => println!("   {error:#}"),
            installed => installed?,
        }
    }

    for help in missing_helps(purpose) {
        println!("   slower without {}: {}", help.package, help.why);
    }
    let still = missing(purpose);
    if still.is_empty() {
        return Ok(());
    }

    let list: Vec<String> =
        still.iter().map(|need| format!("  {:<16} {}", need.package, need.why)).collect();
    let packages: Vec<&str> = still.iter().map(|need| need.package).collect();
    Err(Usage(format!(
        "this machine lacks (by the names of Debian's packages):\n{}\n\nOn Debian or Ubuntu: sudo apt-get install {}\n\
         Elsewhere: install the same by your system's names, then run this again.",
        list.join("\n"),
        packages.join(" ")
    ))
    .into())
}

fn apt(verb: &str) -> Command {
    let mut command = Command::new("apt-get");
    command.args(["-q", verb]).env("DEBIAN_FRONTEND", "noninteractive");
    command
}
