//! Submodules and LFS files of commits whose author is hostile.

use super::*;

/// Runs `script` in the place's repository. `nest PATH URL COMMIT` stages a submodule.
pub(super) fn shell(place: &Place, script: &str) -> String {
    let functions = r#"
        git() { command git -c user.name=t -c user.email=t@t "$@"; }
        nest() {
            git config -f .gitmodules "submodule.$1.path" "$1"; git config -f .gitmodules -- "submodule.$1.url" "$2"
            git add .gitmodules; git update-index --add --cacheinfo "160000,$3,$1"
        }
    "#;
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("{functions}{script}")]).env("GIT_CONFIG_GLOBAL", "/dev/null");
    let output = command.current_dir(place.root.join("repository")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[tokio::test]
async fn submodules_and_lfs_files_are_checked_out_unless_the_commit_leaves_them_out() {
    require_isolation();
    let check = "git submodule update --init; git diff --exit-code; echo found $(cat vendor/lib/a.bin) $(head -c 7 vendor/lib/b.bin)";
    let place = Place::new(&format!("[package]\nrun = '{check}; touch $OUT/x'\n")).await;
    let script = "git init -q lib; cd lib; git lfs install --local; git lfs track '*.bin'; echo large > a.bin; echo huge > b.bin
        git config -f .lfsconfig lfs.fetchexclude b.bin; git add .; git commit -m lib; cd ..
        nest vendor/lib ./lib $(git -C lib rev-parse HEAD); nest unwanted /nowhere $(git rev-parse HEAD)
        git config -f .gitmodules submodule.unwanted.update none; git add .gitmodules; git commit -m nest";
    shell(&place, script);
    for _ in 0..2 {
        let log = place.log_text(&place.build().await).await;
        assert!(log.contains("found large version"), "{log}");
        // The second build must get everything from the runner's mirrors.
        shell(&place, "rm -rf lib");
    }
    place.close().await;
}

#[tokio::test]
async fn submodule_or_lfs_server_reaches_no_more_than_a_source() {
    require_isolation();
    let place = Place::new(GOOD).await;
    let outside = tempfile::tempdir().unwrap();
    let first = place.head();
    for (change, reason) in [
        ("nest x ../mirrors $C", "local_roots"),
        ("nest x http://127.0.0.1:1/x $C", "http_roots"),
        (
            "nest x 'ext::sh -c id' $C",
            "submodule `x`: `url`: the value is not a repository's address",
        ),
        ("nest x https://ada:hunter2@127.0.0.1:1/x $C", "holds credentials"),
        (
            "git config -f .gitmodules submodule.x.path ../x; git add .gitmodules",
            "not a directory of the repository",
        ),
        (
            "echo '* filter=lfs' > .gitattributes; git config -f .lfsconfig lfs.url file:///etc; \
             git add .lfsconfig .gitattributes",
            "local_roots",
        ),
        (
            r#"seq 257 | sed 's/.*/[submodule "&"] path = &/' > .gitmodules; git add .gitmodules
               printf "160000 $C\t%s\n" $(seq 257) | git update-index --index-info"#,
            "more than 256 submodules",
        ),
    ] {
        shell(&place, &format!("C={first}; git reset --hard $C; {change}; git commit -m hostile"));
        let failure = failure(&place.build().await);
        assert!(
            failure.reason.contains(reason) && !failure.reason.contains("hunter2"),
            "{change}: {failure:?}"
        );
    }

    // A tree that has `x` twice: as a submodule, and as a symbolic link to a directory of the
    // runner.
    let script = format!(
        r"git reset -q --hard {first}; nest x ./ {first}; link=$(printf {} | git hash-object -w --stdin)
        tree=$( (git ls-tree $(git write-tree); printf '120000 blob %s\tx\n' $link) | git mktree)
        git update-ref HEAD $(git commit-tree -m twice $tree)",
        outside.path().display()
    );
    shell(&place, &script);
    assert_eq!(
        failure(&place.build().await).reason,
        "submodule `x`: its path is not a directory of the repository"
    );
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    place.close().await;
}

#[tokio::test]
async fn source_that_is_away_for_two_seconds_costs_no_attempt() {
    require_isolation();
    let place = Place::new(GOOD).await;
    let build = place.assign(&place.head());
    // This damaged file makes git abort its answer, like a forge that goes down.
    let damaged = place.root.join("repository/.git/packed-refs");
    fs::write(&damaged, "damaged\n").unwrap();

    let outage = async {
        eventually("the checkout begins", || {
            !place.state.build(build).attempts[0].phases.is_empty()
        })
        .await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        fs::remove_file(&damaged).unwrap();
    };

    let (built, ()) = tokio::join!(place.run_to_end(build), outage);
    assert_eq!(built.state, BuildState::ReadyToDeploy, "{:?}", built.attempts);
    assert_eq!(built.attempts.len(), 1, "{:?}", built.attempts);
    place.close().await;
}
