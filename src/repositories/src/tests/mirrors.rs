//! Tests of mirrors, which fetch from the hosted repositories.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn mirror_lists_refs_and_checks_out() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    let first = commit(&work, "services/shop/swell.toml", "[build]\n").await;
    let second = commit(&work, "libs/ü b", "x").await;
    ok(&work, &["tag", "-a", "v1", "-m", "first", first.as_str()]).await;
    ok(&work, &["push", "-q", "swell", "main", "v1"]).await;

    let mirrors = world.mirrors("mirrors").await;
    let url = world.url("shop");
    let listing = mirrors.ls_remote(&url).await.unwrap();
    assert_eq!(listing.head.as_deref(), Some("refs/heads/main"));
    assert_eq!(
        listing.refs,
        [
            ("refs/heads/main".to_owned(), second.clone()),
            ("refs/tags/v1".to_owned(), first.clone())
        ]
    );

    let mirror = mirrors.of(&url, Some("unused".to_owned())).await.unwrap();
    mirror.fetch().await.unwrap();
    let hosted = world.hosted.commit_files(&"shop".parse().unwrap()).await.unwrap();
    assert_eq!(hosted.changed_paths(Some(&first), &second).await.unwrap(), ["libs/ü b"]);
    assert_eq!(
        hosted.changed_paths(None, &first).await.unwrap(),
        ["readme", "services/shop/swell.toml"]
    );
    assert_eq!(
        mirror.file_at(&second, "services/shop/swell.toml", 100).await.unwrap(),
        b"[build]\n"
    );
    assert!(matches!(
        mirror.file_at(&second, "services/shop/swell.toml", 3).await,
        Err(GitError::TooLarge { .. })
    ));
    assert!(matches!(
        mirror.file_at(&second, "services", 100).await,
        Err(GitError::PathNotFound { .. })
    ));
    assert!(matches!(mirror.file_at(&second, "../x", 100).await, Err(GitError::Invalid { .. })));

    // Ask for more paths than fit in one command. They include files in directories, missing files,
    // and one that is too large.
    let missing: Vec<String> =
        (0..1000).map(|number| format!("services/{number}/swell.toml")).collect();
    let names = ["services/shop/swell.toml", "libs/ü b", "services", "readme"].into_iter();
    let paths: Vec<&str> = missing.iter().map(String::as_str).chain(names).collect();
    let mut files = BTreeMap::new();
    let each = |path: &str, content: Option<&[u8]>| {
        drop(files.insert(path.to_owned(), content.map(<[u8]>::to_vec)))
    };
    hosted.files_at(&second, &paths, 7, each).await.unwrap();
    let expected = [
        ("libs/ü b", Some(b"x".to_vec())),
        ("readme", Some(b"of work".to_vec())),
        ("services/shop/swell.toml", None),
    ];
    assert_eq!(files, expected.map(|(path, content)| (path.to_owned(), content)).into());

    let dest = world.path("checkout");
    assert_eq!(
        mirror.checkout(&first, &dest).await.unwrap(),
        Checkout { commit: first.clone(), committed_at_s: 1_700_000_000 }
    );
    assert!(mirror.checkout(&first, &dest).await.is_err(), "only into an empty directory");
    std::fs::remove_dir_all(world.path("mirrors")).unwrap();
    assert_eq!(ok(&dest, &["status", "--porcelain", "--ignored"]).await, "");
    assert_eq!(ok(&dest, &["rev-parse", "HEAD"]).await, first.as_str());
    assert!(dest.join("services/shop/swell.toml").exists() && !dest.join("libs").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn mirrored_commit_outlives_its_branch() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    ok(&work, &["switch", "-q", "-c", "topic"]).await;
    let topic = commit(&work, "topic", "x").await;
    ok(&work, &["push", "-q", "swell", "topic"]).await;
    let mirror = world.mirrors("one").await.of(&world.url("shop"), None).await.unwrap();
    mirror.fetch().await.unwrap();
    assert_eq!(mirrored(&world.path("one")).await, ["refs/heads/main", "refs/heads/topic"]);

    ok(&work, &["push", "-q", "swell", ":topic"]).await;
    mirror.fetch().await.unwrap();
    assert_eq!(mirrored(&world.path("one")).await, ["refs/heads/main"]);
    mirror.checkout(&topic, &world.path("checkout")).await.unwrap();

    // Use a machine that has never fetched the commit.
    let other = world.mirrors("two").await.of(&world.url("shop"), None).await.unwrap();
    other.fetch_commit(&topic).await.unwrap();
    other.checkout(&topic, &world.path("checkout-2")).await.unwrap();
    assert_eq!(
        mirrored(&world.path("two")).await,
        ["refs/heads/main"],
        "every later fetch would read a ref of its own"
    );
    let unknown: CommitId = "1234567890123456789012345678901234567890".parse().unwrap();
    let error = other.fetch_commit(&unknown).await.unwrap_err();
    assert!(matches!(error, GitError::RefNotFound { .. }) && !error.retryable(), "{error}");
    assert!(error.to_string().contains("deleted"), "{error}");
    assert!(matches!(
        other.checkout(&unknown, &world.path("checkout-3")).await,
        Err(GitError::RefNotFound { .. })
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_that_a_power_cut_damaged_is_fetched_anew() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    let new = commit(&work, "folder/file", "content").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;

    let folder = world.path("mirrors");
    let mirror = world.mirrors("mirrors").await.of(&world.url("shop"), None).await.unwrap();
    let mut paths = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
    let git_dir =
        paths.find(|path| path.extension().is_some_and(|extension| extension == "git")).unwrap();
    mirror.fetch().await.unwrap();

    // Each kind of lost object makes a different command fail.
    for lost in ["HEAD", "HEAD:folder", "HEAD:folder/file", ""] {
        let object =
            if lost.is_empty() { String::new() } else { ok(&work, &["rev-parse", lost]).await };
        for is_checkout in [true, false] {
            unpack(&git_dir).await;
            assert!(empty_loose_objects(&git_dir, &object) > 0, "{lost}");
            mirror.fetch_commit(&new).await.unwrap_or_else(|error| panic!("{lost}: {error}"));
            let content = if is_checkout {
                let dest = tempfile::tempdir().unwrap();
                mirror
                    .checkout(&new, dest.path())
                    .await
                    .unwrap_or_else(|error| panic!("{lost}: {error}"));
                std::fs::read(dest.path().join("folder/file")).unwrap()
            } else {
                mirror
                    .file_at(&new, "folder/file", 100)
                    .await
                    .unwrap_or_else(|error| panic!("{lost}: {error}"))
            };

            assert_eq!(content, b"content", "{lost}");
            assert_eq!(
                empty_loose_objects(&git_dir, ""),
                0,
                "what was fetched again stays in a pack"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_repositories_get_distinct_errors() {
    let world = World::new().await;
    let mirrors = world.mirrors("mirrors").await;
    // The socket stays bound, so that no other test's server gets the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();

    let closed = socket.local_addr().unwrap();
    std::fs::create_dir(world.path("nowhere")).unwrap();
    let local_roots = vec![world.path("nowhere").display().to_string()];
    let http_roots = vec![world.url(""), format!("http://{closed}")];
    let mirrors = mirrors
        .with_settings(&GitSettings { local_roots, http_roots, ..GitSettings::default() })
        .unwrap();
    for (url, expected) in [
        (world.path("nowhere").to_str().unwrap().to_owned(), "no repository at"),
        (format!("file://{}", world.path("nowhere").display()), "no repository at"),
        (world.url("unknown"), "no repository at"),
        (format!("http://{closed}/x.git"), "cannot reach"),
        ("https://host.invalid/x.git".to_owned(), "cannot reach"),
        ("--upload-pack=id".to_owned(), "is not a repository's address"),
    ] {
        let listed = mirrors.ls_remote(&url).await.map(|_| ()).unwrap_err().to_string();
        let fetched = match mirrors.of(&url, None).await {
            Ok(mirror) => mirror.fetch().await.unwrap_err().to_string(),
            Err(error) => error.to_string(),
        };
        assert!(listed.contains(expected), "{url}: {listed}");
        assert!(fetched.contains(expected), "{url}: {fetched}");
    }
}
