//! Rules of Dockerfiles that the comparison with buildah cannot show: those in which BuildKit
//! differs from it, and those about what a Dockerfile gets from its build.

use std::process::Command;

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
fn files_are_copied_as_by_buildkit_and_large_owners_do_not_fail_a_command() {
    let (_servers, shop) = start();
    shop.repo.write("a-plain.jar", "thin").write("a.jar", "whole").write("tree/link/new", "");
    shop.repo.write("logs/old", "").write(".dockerignore", "logs\n!**/keep");
    let mut tar = Command::new("tar");
    tar.args(["-cf", "large.tar", "--owner=:114000", "--group=:4294967294", "a.jar"]);
    assert!(tar.current_dir(&shop.repo.path).status().unwrap().success());

    // Each command checks the step before it.
    let dockerfile = "FROM base
        COPY *.jar app.jar
        RUN test $(cat app.jar) = whole
        COPY large.tar /
        RUN tar xf large.tar && chown 114000 a.jar && chown :70000 a.jar && chown 7 a.jar
        RUN test $(stat -c %u:%g a.jar) = 7:0
        RUN --mount=type=cache,target=/c,uid=1 touch /c/first
        RUN --mount=type=cache,target=/c,uid=2 test ! -e /c/first
        RUN --mount=type=cache,target=/c,uid=1 test -e /c/first
        COPY --link tree /
        RUN test ! -L /link && test -e /link/new && test ! -e /opt/tree/new";
    shop.steps(&shop.push("Dockerfile", dockerfile));
    shop.assert_fails("FROM base\nCOPY tree /", "cannot replace the link `/link`");
    shop.assert_fails("FROM base\nADD logs /logs", "the context has no `logs`");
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
