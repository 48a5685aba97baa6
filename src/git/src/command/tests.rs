//! Tests with real git commands: how they end, and what a compromised one can reach.

use super::*;
use crate::process::GRACE;

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = tokio::time::Instant::now() + 4 * GRACE;
    while !holds() {
        assert!(tokio::time::Instant::now() < deadline, "{what}");
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn dropped_command_may_clean_up_and_is_killed_when_it_does_not_end() {
    let dir = tempfile::tempdir().unwrap();
    let there = |name: &str| dir.path().join(name).exists();
    let start = async |script: &str, held: Option<std::os::fd::OwnedFd>| {
        let mut shell = Prepared::from(Command::new("/bin/sh"));
        shell.command.args(["-c", &format!("cd \"$0\"; exec 2>&-; {script}")]).arg(dir.path());
        shell.files[0] = held;
        shell.spawn().await.unwrap().group
    };
    let tidy = start(
        "touch lock; trap 'rm lock; exit' TERM; touch tidy; while :; do sleep 0.05; done",
        None,
    )
    .await;
    until("it runs", || there("tidy")).await;
    drop(tidy);
    until("it removes its lock", || !there("lock")).await;

    // The command's child keeps this socket open as long as it lives.
    let (alive, held) = std::os::unix::net::UnixStream::pair().unwrap();
    alive.set_nonblocking(true).unwrap();
    let stubborn =
        start("trap '' TERM; touch stubborn; sleep 1000; sleep 1000", Some(held.into())).await;
    until("it runs", || there("stubborn")).await;
    drop(stubborn);
    until("it is killed with its child", || {
        matches!(std::io::Read::read(&mut &alive, &mut [0]), Ok(0))
    })
    .await;
}

#[tokio::test]
async fn command_does_not_start_when_confining_it_fails_or_its_program_is_missing() {
    let kind = async |prepared: Prepared| match prepared.spawn().await {
        Err(GitError::Start(error)) => error.kind(),
        _ => panic!("it started"),
    };
    // SAFETY: the step does nothing.
    let confine = Some(unsafe { crate::vfork::BeforeExec::new(|| Err(nix::Error::EPERM)) });
    assert_eq!(
        kind(Prepared { confine, ..Command::new("/bin/true").into() }).await,
        io::ErrorKind::PermissionDenied
    );
    assert_eq!(kind(Command::new("/missing").into()).await, io::ErrorKind::NotFound);
}

#[tokio::test]
async fn killed_command_gives_no_answer() {
    let dir = tempfile::tempdir().unwrap();
    let git = Git::with_config_in(dir.path()).await.unwrap();
    let ended = git.command("looking").args(["-c", "alias.end=!kill -9 $PPID", "end"]).run().await;
    assert!(matches!(ended, Err(GitError::Killed { signal: 9, .. })));
}

/// Tries, from within `git`, the accesses that an attacker who compromised it would try.
async fn assert_confined(git: &Git) {
    let dir = tempfile::tempdir().unwrap();
    let [own, shown, other] =
        ["own.git", "shown.git", "other.git"].map(|name| dir.path().join(name));
    for git_dir in [&own, &shown, &other] {
        git.init(git_dir, "main").await.unwrap();
    }

    let succeeds = async |script: &str| {
        let alias = format!("alias.attack=!cd {} && {script}", own.display());
        git.command("attacking")
            .in_repository(&own)
            .reading(&shown)
            .args(["-c", &alias, "attack"])
            .run()
            .await
            .unwrap()
            .success
    };

    assert!(succeeds("cat ../shown.git/HEAD > copy && ln -s ../other.git/HEAD link").await);
    let us = std::process::id();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut attacks =
        ["cat link", "touch ../other.git/x", "touch ../x", "cat /etc/shadow", "chown 1 copy"]
            .map(String::from)
            .to_vec();
    attacks.extend([format!("cat /proc/{us}/environ"), "git ls-remote ../shown.git".to_owned()]);

    if git.confinement.jail.is_some() {
        attacks.extend(
            [
                "test $(id -u) = 0",
                "id -G | grep -w 0",
                "test -e ../other.git",
                "unshare --user true",
            ]
            .map(String::from),
        );
        attacks.push(format!("kill -0 {us}"));
    }

    if git.confinement.has_landlock {
        let port = listener.local_addr().unwrap().port();
        attacks.extend([
            "touch ../shown.git/x".to_owned(),
            format!("bash -c ': </dev/tcp/127.0.0.1/{port}'"),
        ]);
    }

    for attack in attacks {
        assert!(!succeeds(&attack).await, "{attack}");
    }
}

#[tokio::test]
async fn git_that_was_taken_over_reaches_only_its_repository() {
    let dir = tempfile::tempdir().unwrap();
    let git = Git::with_config_in(dir.path()).await.unwrap();
    assert!(
        git.confinement.has_landlock && git.confinement.jail.is_some(),
        "this test needs root and Landlock"
    );
    let mut landlock_alone = git.clone();
    let mut jail_alone = git.clone();
    Arc::make_mut(&mut landlock_alone.confinement).jail = None;
    Arc::make_mut(&mut jail_alone.confinement).has_landlock = false;
    for git in [&git, &landlock_alone, &jail_alone] {
        assert_confined(git).await;
    }

    let restored = dir.path().join("restored.git");
    landlock_alone.init(&restored, "main").await.unwrap();
    Git::with_config_in(dir.path()).await.unwrap();
    assert_eq!(restored.join("objects/pack").metadata().unwrap().uid(), GIT_ID);
}

#[tokio::test]
async fn tree_of_a_billion_paths_ends_at_the_bound_of_memory() {
    let dir = tempfile::tempdir().unwrap();
    let git = Git::with_config_in(dir.path()).await.unwrap();
    let git_dir = dir.path().join("x.git");
    git.init(&git_dir, "main").await.unwrap();

    let tree = async |kind: &str, id: &str, count: u32| -> CommitId {
        let entries: String =
            (0..count).map(|name| format!("{kind} {id}\t{name:0>200}\n")).collect();
        let made = git
            .command("making a tree")
            .in_repository(&git_dir)
            .args(["mktree", "--missing"])
            .stdin(entries);
        String::from_utf8(made.run_ok().await.unwrap()).unwrap().trim().parse().unwrap()
    };

    let empty = tree("", "", 0).await;
    let mut bomb = tree("100644 blob", &"1".repeat(40), 1000).await;
    for _ in 0..2 {
        bomb = tree("040000 tree", bomb.as_str(), 1000).await;
    }

    let files = crate::CommitFiles { git, git_dir, name: "x".to_owned() };
    let error = files.changed_paths(Some(&empty), &bomb).await.unwrap_err().to_string();
    assert!(error.contains("Out of memory"), "{error}");
}
