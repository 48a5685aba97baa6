//! Tests with the real git, of mirrors whose sources a hostile developer chose.

use std::{
    fs,
    os::unix::fs::symlink,
    sync::{Mutex, mpsc},
};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::*;
use crate::sources::CredentialSettings;

/// Creates a repository with one commit that has `content`, and returns its address.
fn remote(path: &Path, content: &[u8]) -> String {
    fs::create_dir_all(path).unwrap();
    fs::write(path.join("file"), content).unwrap();
    let script =
        "git init -q && git add . && git -c user.name=Ada -c user.email=ada@x commit -q -m first";
    let mut command = std::process::Command::new("sh");
    assert!(
        command
            .args(["-c", script])
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .current_dir(path)
            .status()
            .unwrap()
            .success()
    );
    path.display().to_string()
}

/// Mirrors in `dir` that may also fetch from below `dir/root`.
async fn mirrors(dir: &Path, settings: GitSettings) -> Mirrors {
    fs::create_dir_all(dir.join("root")).unwrap();
    let local_roots = vec![dir.join("root").display().to_string()];
    Mirrors::open(dir.join("mirrors"))
        .await
        .unwrap()
        .with_settings(&GitSettings { local_roots, ..settings })
        .unwrap()
}

/// A host that answers every request with `head` and a secret. Returns its address, and the
/// requests so far.
async fn host(head: &str) -> (String, Arc<Mutex<String>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let requests = Arc::<Mutex<String>>::default();
    let answer =
        format!("HTTP/1.1 {head}\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\nsecret\n");
    let seen = Arc::clone(&requests);
    tokio::spawn(async move {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut request = String::new();
            while stream.read_line(&mut request).await.unwrap() > 2 {}
            seen.lock().unwrap().push_str(&request);
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    (url, requests)
}

#[tokio::test]
async fn object_that_was_replaced_in_the_mirror_is_not_checked_out() {
    let dir = tempfile::tempdir().unwrap();
    let mirrors = mirrors(dir.path(), GitSettings::default()).await;
    let dest = dir.path().join("checkout");
    let url = remote(&dir.path().join("root/shop"), b"first");
    let (_, commit) = mirrors.ls_remote(&url).await.unwrap().refs.remove(0);
    let mirror = mirrors.of(&url, None).await.unwrap();
    let script = r#"cp -r .git/objects "$GIT_DIR"; path() { echo "$GIT_DIR/objects/$(echo $1 | sed 's|..|&/|')"; }
        mv -f "$(path $(printf other | git hash-object -w --stdin))" "$(path $(git hash-object file))""#;
    let mut command = std::process::Command::new("sh");
    assert!(
        command
            .args(["-ec", script])
            .env("GIT_DIR", &mirror.git_dir)
            .current_dir(&url)
            .status()
            .unwrap()
            .success()
    );
    let error = mirror.checkout(&commit, &dest).await.unwrap_err();
    assert!(
        matches!(&error, GitError::Failed { what, .. } if what == "verifying a commit"),
        "{error}"
    );

    // Replace the commit's tree with one that has another file, and add damage that makes the
    // mirror be fetched again.
    let script = r#"path() { echo "$GIT_DIR/objects/$(echo $1 | sed 's|..|&/|')"; }
        other=$(printf '100644 blob %s\tforeign\n' $(git hash-object file) | git mktree)
        mv -f "$(path $other)" "$(path $(git --git-dir=.git rev-parse 'HEAD^{tree}'))"
        mkdir -p "$GIT_DIR/objects/00"; touch "$(path $(printf %040d 1))""#;
    let mut command = std::process::Command::new("sh");
    assert!(
        command
            .args(["-ec", script])
            .env("GIT_DIR", &mirror.git_dir)
            .current_dir(&url)
            .status()
            .unwrap()
            .success()
    );
    let dest = dir.path().join("second");
    mirror.checkout(&commit, &dest).await.unwrap();
    assert!(dest.join("file").exists() && !dest.join("foreign").exists());
}

#[tokio::test]
async fn checkout_needs_its_mirror_no_more_whatever_the_folder_is_called() {
    let dir = tempfile::Builder::new().prefix("a:b\"c\\").tempdir().unwrap();
    let sources = tempfile::tempdir().unwrap();
    let dest = dir.path().join("checkout");
    let url = remote(&sources.path().join("shop"), b"first");
    let settings = GitSettings {
        local_roots: vec![sources.path().display().to_string()],
        ..GitSettings::default()
    };
    let mirrors =
        Mirrors::open(dir.path().join("mirrors")).await.unwrap().with_settings(&settings).unwrap();
    let (_, commit) = mirrors.ls_remote(&url).await.unwrap().refs.remove(0);
    let mirror = mirrors.of(&url, None).await.unwrap();
    mirror.fetch_commit(&commit).await.unwrap();
    mirror.checkout(&commit, &dest).await.unwrap();
    fs::remove_dir_all(&mirror.git_dir).unwrap();

    let show = mirror
        .git
        .command("reading")
        .reading(&dest)
        .args(["-C"])
        .args([&dest])
        .args(["show", "HEAD:file"]);
    assert_eq!(show.run_ok().await.unwrap(), b"first");
}

#[tokio::test]
async fn local_source_reaches_nothing_beyond_its_root() {
    let dir = tempfile::tempdir().unwrap();
    let mirrors = mirrors(dir.path(), GitSettings::default()).await;
    let path = |name: &str| dir.path().join(name);
    let inside = remote(&path("root/x"), b"x");
    let outside = remote(&path("private"), b"x");
    assert_eq!(mirrors.ls_remote(&format!("file://{inside}")).await.unwrap().refs.len(), 1);
    for url in [
        outside.clone(),
        format!("file://{outside}"),
        format!("{outside}-missing"),
        "http://127.0.0.1:1/x".to_owned(),
    ] {
        assert!(matches!(mirrors.of(&url, None).await, Err(GitError::NotAllowed { .. })), "{url}");
    }
    symlink(&outside, path("root/link")).unwrap();
    assert!(matches!(
        mirrors.ls_remote(path("root/link").to_str().unwrap()).await,
        Err(GitError::NoRepository { .. })
    ));

    // Git can read this file, and repeats its content in the error message.
    fs::write(path("root/token"), "secret\n").unwrap();
    symlink(path("root/token"), path("root/x/.git/packed-refs")).unwrap();
    let error = mirrors.ls_remote(&inside).await.unwrap_err();
    assert!(!format!("{error} {error:?}").contains("secret"), "{error}");

    let around_data = GitSettings {
        local_roots: vec![dir.path().display().to_string()],
        ..GitSettings::default()
    };
    assert!(matches!(mirrors.with_settings(&around_data), Err(GitError::Settings { .. })));
}

#[tokio::test]
async fn credential_stays_below_its_prefix_and_answers_are_not_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let (inner, inner_requests) = host("500 Oops").await;
    let (forge, requests) =
        host(&format!("302 Found\r\nLocation: {inner}/x/info/refs?service=git-upload-pack")).await;
    let file = dir.path().join("token");
    fs::write(&file, "t0k\n").unwrap();
    let credentials = vec![CredentialSettings {
        prefix: format!("{forge}/team"),
        file,
        user: None,
        known_hosts: None,
    }];
    let anonymous =
        GitSettings { http_roots: vec![forge.clone(), inner.clone()], ..GitSettings::default() };
    let mirrors = mirrors(dir.path(), GitSettings { credentials, ..anonymous.clone() }).await;
    let url = format!("{forge}/team/x");
    let basic = "b2F1dGgyOnQwaw==";

    mirrors.ls_remote(&format!("{forge}/teams/x")).await.unwrap_err();
    assert!(!requests.lock().unwrap().contains(basic));
    mirrors.ls_remote(&url).await.unwrap_err();
    assert!(requests.lock().unwrap().contains(basic) && !format!("{mirrors:?}").contains(basic));
    assert_eq!(*inner_requests.lock().unwrap(), "", "a redirect was followed");
    let error = mirrors.ls_remote(&inner).await.unwrap_err().to_string();
    assert!(error.contains("error: 500") && !error.contains("secret"), "{error}");

    let private = mirrors.of(&url, None).await.unwrap().git_dir;
    let hosted = mirrors.of(&url, Some("runner".to_owned())).await.unwrap().git_dir;
    let public = mirrors.with_settings(&anonymous).unwrap().of(&url, None).await.unwrap().git_dir;
    assert!(private != public && hosted != public && private != hosted);
}

#[tokio::test]
async fn mirror_beyond_its_size_is_stopped_and_emptied() {
    let dir = tempfile::tempdir().unwrap();
    let mirrors = mirrors(
        dir.path(),
        GitSettings { mirror_size_max: ByteSize(256 << 10), ..GitSettings::default() },
    )
    .await;
    let noise: Vec<u8> =
        (0..16_384_u32).flat_map(|block| Digest::of(&block.to_le_bytes()).0).collect();
    let path = dir.path().join("root/x");
    let mirror = mirrors.of(&remote(&path, &noise), None).await.unwrap();
    assert!(matches!(mirror.fetch().await, Err(GitError::TooLarge { .. })));
    assert_eq!(fs::read_dir(mirror.git_dir.join("objects/pack")).unwrap().count(), 0);
    fs::remove_dir_all(&path).unwrap();
    remote(&path, b"small");
    mirror.fetch().await.unwrap();
    assert!(
        mirror.add_size_to(&mut 0).await.is_ok()
            && mirror.add_size_to(&mut (255 << 10)).await.is_err()
    );

    fs::write(mirror.git_dir.join("objects/pack/tmp_pack_x"), noise).unwrap();
    let endless = mirror.within_size::<()>(std::future::pending()).await;
    assert!(matches!(endless, Err(GitError::TooLarge { .. })));
}

#[tokio::test]
async fn fetch_does_not_wait_for_packs_that_are_merged() {
    let dir = tempfile::tempdir().unwrap();
    let mirrors = mirrors(dir.path(), GitSettings::default()).await;
    let mirror = mirrors.of(&remote(&dir.path().join("root/x"), b"x"), None).await.unwrap();
    let half = mirror.git_dir.join("objects/pack/.tmp-1-pack-x.pack");
    std::fs::write(&half, "x").unwrap();
    let merge = mirror.turns.merging.acquire().await.unwrap();
    mirror.fetch().await.unwrap();
    assert!(half.exists(), "what is being merged was taken for a leftover");
    drop(merge);
    mirror.fetch().await.unwrap();
    assert!(!half.exists());
}

#[tokio::test]
async fn mirror_is_not_checked_because_its_remote_is_away_or_busy() {
    let dir = tempfile::tempdir().unwrap();
    // The socket stays bound, so that no other test's server gets the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();

    let http_roots = vec![
        format!("http://{}", socket.local_addr().unwrap()),
        host("429 Too Many Requests").await.0,
    ];
    let mirrors = mirrors(
        dir.path(),
        GitSettings { http_roots: http_roots.clone(), ..GitSettings::default() },
    )
    .await;
    for root in http_roots {
        let mirror = mirrors.of(&format!("{root}/x"), None).await.unwrap();
        // A check for damage would block on this lock.
        let _merge = mirror.turns.merging.acquire().await.unwrap();
        let fetched = tokio::time::timeout(Duration::from_secs(20), mirror.fetch()).await;
        assert!(matches!(fetched, Ok(Err(GitError::Unreachable { .. }))), "{root}: {fetched:?}");
    }
}

#[tokio::test]
async fn command_that_is_given_up_is_killed_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let mirrors = mirrors(dir.path(), GitSettings::default()).await;
    let stubborn = mirrors.git.command("waiting").args([
        "-c",
        "alias.wait=!trap '' TERM; echo; sleep 1000",
        "wait",
    ]);
    let mut child = stubborn.prepare().unwrap().spawn().await.unwrap();
    child.stdout.read_u8().await.unwrap();
    drop(child.group);

    // This blocks the runtime's only thread, so no deferred task can kill the command.
    let mut output = fs::File::from(child.stdout.into_blocking_fd().unwrap());
    let (closed, is_closed) = mpsc::channel();
    std::thread::spawn(move || closed.send(std::io::copy(&mut output, &mut std::io::sink())));
    is_closed.recv_timeout(Duration::from_secs(20)).expect("it goes on").unwrap();
}

#[tokio::test]
async fn fetch_removes_what_a_killed_one_left() {
    let dir = tempfile::tempdir().unwrap();
    let mirrors = mirrors(dir.path(), GitSettings::default()).await;
    let url = remote(&dir.path().join("root/shop"), b"first");
    let branch = |how: &str| {
        std::process::Command::new("git")
            .args(["-C", &url, "branch", how, "brief"])
            .output()
            .unwrap()
    };

    assert!(branch("--force").status.success());
    let mirror = mirrors.of(&url, None).await.unwrap();
    mirror.fetch().await.unwrap();
    mirror.local("packing refs").args(["pack-refs", "--all"]).run_ok().await.unwrap();

    let left = [
        "packed-refs.lock",
        "packed-refs.new",
        "refs/heads/brief.lock",
        "objects/pack/pack-1.keep",
    ];
    left.iter().for_each(|file| fs::write(mirror.git_dir.join(file), "").unwrap());
    assert!(branch("--delete").status.success());

    mirror.fetch().await.unwrap();
    assert_eq!(left.map(|file| mirror.git_dir.join(file).exists()), [false; 4]);
    assert_eq!(crate::command::local_refs(&mirror.git, &mirror.git_dir).await.unwrap().len(), 1);
}
