//! Rules of Dockerfiles that the comparison with buildah cannot show: those in which BuildKit
//! differs from it, and those about what a Dockerfile gets from its build.

use std::{fs, path::Path, process::Command};

use super::super::Project;
use crate::{
    harness::{require_root, text},
    servers::{Servers, Setup},
};

const FILE: &str = "[build]\ndockerfile = 'Dockerfile'\nnetwork = 'none'\n";

fn start() -> (Servers, Project) {
    require_root();
    let servers = Servers::start(Setup { servers: 1, runners: 1, ..Setup::default() });
    let shop = Project::create(&servers.at(1), FILE);
    (servers, shop)
}

#[test]
fn files_are_copied_as_by_buildkit() {
    let (_servers, shop) = start();
    shop.repo.write("a-plain.jar", "thin").write("a.jar", "whole").write("tree/link/new", "");
    shop.repo.write("logs/old", "").write(".dockerignore", "logs\n!**/keep");

    // Each command checks the step before it.
    let dockerfile = "FROM base
        COPY *.jar app.jar
        RUN test $(cat app.jar) = whole
        RUN --mount=type=cache,target=/c,uid=1 touch /c/first
        RUN --mount=type=cache,target=/c,uid=2 test ! -e /c/first
        RUN --mount=type=cache,target=/c,uid=1 test -e /c/first
        COPY --link tree /
        RUN test ! -L /link && test -e /link/new && test ! -e /opt/tree/new";
    shop.steps(&shop.push("Dockerfile", dockerfile));
    shop.assert_fails("FROM base\nCOPY tree /", "cannot replace the link `/link`");
    shop.assert_fails("FROM base\nADD logs /logs", "the context has no `logs`");
}

/// Copies this machine's tar and its libraries into `folder`. That of BusyBox ignores the failure.
fn copy_gnu_tar(folder: &Path) {
    fs::create_dir(folder).unwrap();
    let loaded = text(&Command::new("ldd").arg("/bin/tar").output().unwrap().stdout);
    for file in loaded.split_whitespace().filter(|word| word.starts_with('/')).chain(["/bin/tar"]) {
        fs::copy(file, folder.join(Path::new(file).file_name().unwrap())).unwrap();
    }
}

#[test]
fn large_owner_fails_a_chown_with_the_limit_and_is_left_out_of_an_archive_with_a_warning() {
    let (_servers, shop) = start();
    shop.repo.write("file", "content");
    copy_gnu_tar(&shop.repo.path.join("gnu"));
    for (archive, owner) in [("large.tar", "--owner=:114000"), ("small.tar", "--owner=:7")] {
        let mut tar = Command::new("tar");
        tar.args(["-cf", archive, owner, "--group=:0", "file"]).current_dir(&shop.repo.path);
        assert!(tar.status().unwrap().success());
    }
    let start = "FROM base\nCOPY gnu /gnu\nCOPY *.tar /\nENV LD_LIBRARY_PATH=/gnu\n";

    let unpacks = format!(
        "{start}RUN mkdir once && /gnu/tar xf large.tar -C once
        RUN test $(cat once/file):$(stat -c %u once/file) = content:0
        RUN /gnu/tar xf small.tar && test $(stat -c %u file) = 7"
    );
    let id = shop.push("Dockerfile", &unpacks);
    shop.steps(&id);
    assert_eq!(shop.log(&id).matches("warning: an archive has an owner above 65534").count(), 1);

    for command in ["chown 114000 gnu", "/gnu/tar xf large.tar && chown :65535 file"] {
        shop.assert_fails(&format!("{start}RUN {command}"), "up to 65534, and a file was given");
    }
    shop.assert_fails(
        &format!("{start}RUN /gnu/tar --same-owner -xf large.tar"),
        "--no-same-owner",
    );
}

#[test]
fn pipeline_file_is_copied_only_by_its_name() {
    let (_servers, shop) = start();
    let dockerfile = "FROM base
        COPY . /all/
        COPY * /each/
        COPY swell.toml /named/
        RUN test -e /all/Dockerfile -a -e /each/Dockerfile -a -e /named/swell.toml
        RUN test ! -e /all/swell.toml -a ! -e /each/swell.toml";
    shop.steps(&shop.push("Dockerfile", dockerfile));
}

#[test]
fn image_gets_its_own_commit_also_for_an_equal_tree_and_git_only_with_history() {
    let (_servers, shop) = start();
    let push_again = |shop: &Project| {
        shop.repo.git(&["commit", "--quiet", "--allow-empty", "--message=same tree"]);
        shop.repo.push_until_taken(&shop.client, "shop");
        let id = shop.client.newest_build("shop", shop.builds.replace(shop.builds.get() + 1));
        let commit = shop.client.ended_build(&id)["commit"].as_str().unwrap().to_owned();
        (shop.log(&id), format!("is {commit}."))
    };

    for (settings, name) in [("", "SWELL_COMMIT"), ("args.SHA = '${commit}'", "SHA")] {
        shop.repo.write("swell.toml", &format!("{FILE}{settings}"));
        shop.steps(
            &shop.push("Dockerfile", &format!("FROM base\nARG {name}\nRUN echo is ${name}.")),
        );
        let (log, expected) = push_again(&shop);
        assert!(log.contains(&expected), "{log}");
    }

    shop.repo.write("swell.toml", FILE);
    shop.steps(&shop.push("Dockerfile", "FROM scratch\nCOPY . /app"));
    let verified = shop.client.swell(&["build", "shop", "--verify"]);
    assert!(verified.status.success(), "{}", text(&verified.stdout));
    let builds = shop.client.get("/v1/builds?pipeline=shop");
    shop.builds.set(builds["items"].as_array().unwrap().len());
    assert!(push_again(&shop).0.contains("taking its artifact"));

    shop.assert_fails("FROM base\nCOPY .git /git", "history = true");
    shop.steps(&shop.push("swell.toml", &format!("{FILE}history = true")));
}
