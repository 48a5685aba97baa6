//! Tests the boundary between a developer and the server, from the developer's side: sources, slow
//! fetches, many branches, and protected branches.

use std::{
    io::Write as _,
    net::TcpStream,
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Stdio},
};

use crate::harness::{Dev, Repo, SWELL, git, require_root, text};

const FILE: &str = "[package]\nrun = \"touch $OUT/x\"\n";

/// A cluster with the hosted repository and pipeline `shop`. Also returns a work tree that has no
/// pipeline file, and has that repository as its remote `swell`.
fn cluster() -> (Dev, Repo) {
    let dev = Dev::start(1);
    dev.ok(&["repo", "create", "shop"]);
    dev.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
    let repo = Repo::of(dev.folder.path(), "work", tempfile::tempdir().unwrap().path());
    repo.git(&["remote", "add", "swell", &format!("http://{}/git/shop", dev.api)]);
    let helper = format!(
        "!SWELL_TOKEN={} {SWELL} git-credential --addr http://{}",
        dev.token("developer"),
        dev.api
    );
    repo.git(&["config", "credential.helper", &helper]);
    (dev, repo)
}

fn url(dev: &Dev, role: &str) -> String {
    format!("http://{role}:{}@{}/git/shop", dev.token(role), dev.api)
}

#[track_caller]
fn assert_refused(folder: &Path, arguments: &[&str], why: &str) {
    let output = git(folder, arguments);
    assert!(
        !output.status.success() && text(&output.stderr).contains(why),
        "{}",
        text(&output.stderr)
    );
}

/// Waits for the status of the answer, which git sends before it reads the request's body.
fn is_served(stream: &TcpStream) -> bool {
    let mut status = [0; 12];
    stream.peek(&mut status).is_ok() && status.ends_with(b"200")
}

#[test]
fn hostile_sources_and_slow_fetches_harm_nobody() {
    require_root();
    let (dev, repo) = cluster();
    let trap = dev.folder.path().join("trap").display().to_string();
    repo.git(&["init", "--bare", &trap]);
    symlink(dev.data().join("server/tokens/admin"), format!("{trap}/packed-refs")).unwrap();
    for (source, why) in [
        (trap.as_str(), "local_roots"),
        (&format!("file://{trap}"), "local_roots"),
        (&format!("http://{}/metrics", dev.api), "http_roots"),
        ("ext::sh -c id", "is not a repository's address"),
        ("https://ada:hunter2@git.example/x", "holds credentials"),
    ] {
        let said = dev.fails(&["pipeline", "create", "x", "--url", source], 2);
        assert!(said.contains(why) && !said.contains("hunter2"), "{said}");
    }
    let found =
        Command::new("grep").args(["-rl", "hunter2"]).arg(dev.folder.path()).output().unwrap();
    assert_eq!(text(&found.stdout), "", "the password was kept");

    let request = format!(
        "POST /git/shop/git-upload-pack HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {}\r\n\
         Content-Type: application/x-git-upload-pack-request\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n0\r\n",
        dev.token("viewer")
    );
    let begin = |_| {
        let mut stream = TcpStream::connect(dev.api).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream.set_read_timeout(Some(crate::harness::WAIT_MAX)).unwrap();
        is_served(&stream);
        stream
    };
    let slow: Vec<TcpStream> = (0..64).map(begin).collect();
    assert_refused(&repo.path, &["ls-remote", &url(&dev, "viewer")], "error: 429");
    // The share is below 20 if the server has few file descriptors, and therefore few slots for
    // each token.
    let share = slow.iter().filter(|stream| is_served(stream)).count();
    assert!((1..=20).contains(&share), "{share}");
    repo.git(&["push", "swell", "main"]);
    repo.git(&["fetch", "swell"]);
    let of = |pid: &i32, file: &str| {
        std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
    };
    let serving = || {
        let is_ours = |pid: &i32| of(pid, "environ").contains(&*dev.data().to_string_lossy());
        dev.processes(&["upload-pack"]).into_iter().filter(is_ours).collect::<Vec<_>>()
    };
    dev.wait_until("git serves the viewer's share", |_| serving().len() == share);
    let status = of(&serving()[0], "status");
    assert!(
        ["Uid:\t65530\t65530\t65530", "CapPrm:\t0000000000000000", "NoNewPrivs:\t1"]
            .iter()
            .all(|line| status.contains(line)),
        "{status}"
    );
    drop(slow);
    dev.wait_until("no git is left", |_| serving().is_empty());
}

#[test]
fn pusher_is_told_of_shallow_skipped_and_protected_branches() {
    require_root();
    let (dev, repo) = cluster();
    repo.commit("second");
    repo.git(&["clone", "--depth=1", "--no-local", ".", "../shallow"]);
    assert_refused(
        &dev.folder.path().join("shallow"),
        &["push", &url(&dev, "developer"), "main"],
        "git fetch --unshallow",
    );

    repo.git(&["push", "swell", "main", "main:release/1", "main:topic"]);
    dev.wait_until("the skipped push shows", |dev| {
        dev.ok(&["status", "shop"]).contains("does not have the pipeline file")
    });

    let as_developer = |verb| {
        dev.command()
            .env("SWELL_TOKEN", dev.token("developer"))
            .args(["repo", verb, "shop", "release/*"])
            .output()
            .unwrap()
    };
    assert_eq!(
        ["protect", "unprotect"].map(|verb| as_developer(verb).status.code()),
        [Some(0), Some(8)]
    );
    repo.commit("third");
    repo.git(&["push", "swell", "main", "+main~2:topic"]);
    let before = repo.git(&["ls-remote", "swell"]);
    for change in ["+main~:main", ":main", "+main~2:release/1", ":release/1"] {
        assert_refused(&repo.path, &["push", "swell", ":topic", change], "is protected");
    }
    assert_eq!(repo.git(&["ls-remote", "swell"]), before);

    let orphan = repo.git(&["commit-tree", "main^{tree}", "-m", "forged"]).trim().to_owned();
    repo.git(&["replace", "--graft", &orphan, "main"]);
    assert_refused(
        &repo.path,
        &["push", "swell", &format!("refs/replace/{orphan}")],
        "is not a branch or tag",
    );
    assert_refused(&repo.path, &["push", "swell", &format!("+{orphan}:main")], "is protected");

    for branch in ["main", "release/*"] {
        dev.ok(&["repo", "unprotect", "shop", branch]);
    }
    repo.git(&["push", "swell", ":main", ":release/1", ":topic"]);
    assert!(dev.ok(&["repo", "show", "shop"]).contains("no branches or tags"));
}

#[test]
fn default_branch_is_built_before_500_that_were_pushed_earlier() {
    require_root();
    let (dev, repo) = cluster();
    let main = repo.write("swell.toml", FILE).commit("build");
    let branch = |number| {
        format!(
            "commit refs/heads/b{number}\ncommitter A <a@x> {number} +0000\ndata 0\nfrom {main}\n\n"
        )
    };
    let mut import = Command::new("git")
        .args(["fast-import", "--quiet"])
        .current_dir(&repo.path)
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    import
        .stdin
        .take()
        .unwrap()
        .write_all((0..500).map(branch).collect::<String>().as_bytes())
        .unwrap();
    assert!(import.wait().unwrap().success());
    repo.git(&["push", "--quiet", "swell", "refs/heads/b*:refs/heads/b*"]);
    dev.newest_build("shop", 10);
    repo.git(&["push", "--quiet", "swell", "main"]);

    let builds =
        || dev.get("/v1/builds?pipeline=shop&limit=500")["items"].as_array().unwrap().clone();
    let mut id = None;
    dev.wait_until("main has a build", |_| {
        id = builds()
            .iter()
            .find(|build| build["commit"] == main)
            .map(|build| build["id"].as_str().unwrap().to_owned());
        id.is_some()
    });
    let built = dev.ended_build(&id.unwrap());
    assert_eq!(built["state"], "ready-to-deploy", "{built:#}");
    let pushed = dev.get("/v1/repositories/shop")["refs"][500]["moved_at"].as_u64().unwrap();
    let queued = built["created_at"].as_u64().unwrap();
    let ended = built["ended_at"].as_u64().unwrap();
    eprintln!(
        "main was queued {} ms and built {} ms after its push",
        queued - pushed,
        ended - pushed
    );
    let between = |time: &str, from, to| {
        builds()
            .iter()
            .filter_map(|build| build[time].as_u64())
            .filter(|at| from < *at && *at < to)
            .count()
    };
    // At most two builds get ahead of `main`: the one that was running, and one that was being
    // scheduled.
    assert!(between("created_at", pushed, queued) <= 2 && between("ended_at", queued, ended) <= 2);
}
