//! Tests `swell launch`, from a directory of files to a project that users reach.

mod checks;
mod followed_pushes;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use serde_json::Value;

use crate::{
    client::text,
    harness::{Dev, Repo, require_root},
    traffic::ask,
};

/// A directory `name` with `files`, which is no git repository.
fn directory(dev: &Dev, name: &str, files: &[(&str, &str)]) -> PathBuf {
    let path = dev.folder.path().join(name);
    fs::create_dir_all(&path).unwrap();
    for (file, content) in files {
        fs::write(path.join(file), content).unwrap();
    }
    path
}

/// Like [`directory`], with the files committed to the branch `trunk`.
fn repository(dev: &Dev, name: &str, files: &[(&str, &str)]) -> Repo {
    let repo = Repo { path: directory(dev, name, files) };
    repo.git(&["init", "--quiet", "--initial-branch=trunk"]);
    repo.commit(name);
    repo
}

/// `swell launch` in `project`, as an administrator for whom git has no settings.
fn launch(dev: &Dev, project: &Path, arguments: &[&str]) -> Command {
    let mut command = dev.command();
    command.arg("launch").args(arguments).current_dir(project).env("GIT_CONFIG_NOSYSTEM", "1");
    command
}

/// Runs `command`, asserts that it exits with `code`, and returns all that it printed.
#[track_caller]
fn ends(command: &mut Command, code: i32) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let said = text(&stderr) + &text(&stdout);
    assert_eq!(status.code(), Some(code), "{said}");
    said
}

/// Runs its arguments on a terminal, into which it types its own input.
const TERMINAL: &str =
    "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

/// `git push` in `project` on a terminal, with nothing but the stored login.
fn push_on_terminal(dev: &Dev, project: &Path) -> Command {
    ends(dev.command().args(["login", "--token-file"]).arg(&dev.admin_token_file), 0);
    let mut push = Command::new("python3");
    push.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", dev.folder.path());
    push.args(["-c", TERMINAL, "git", "push"]).current_dir(project);
    push
}

/// The last line that git has printed for the server.
fn last_remote_line(said: &str) -> &str {
    let last = said.lines().rev().find_map(|line| line.strip_prefix("remote: "));
    last.unwrap_or_default().trim_end()
}

/// Starts a cluster, and waits until it has all that a launch checks for.
fn cluster() -> Dev {
    let dev = Dev::start(1);
    dev.wait_until("the runner, the target and the gateway are connected", |dev| {
        dev.get("/v1/runners")["items"][0]["state"] == "ready"
            && dev.get("/v1/targets?connected=true")["items"][0].is_object()
            && dev.get("/v1/gateways")["items"][0]["connected"] == true
    });
    dev
}

#[track_caller]
fn assert_serves(dev: &Dev, host: &str, page: &str) {
    dev.wait_until(
        &format!("{host} shows {page}"),
        |dev| matches!(ask(dev.gateway, host, "/"), Ok((200, shown)) if shown == page),
    );
}

fn count(dev: &Dev, path: &str) -> usize {
    dev.get(path)["items"].as_array().unwrap().len()
}

#[test]
fn a_directory_is_launched_once_and_a_later_push_is_followed_on_a_terminal() {
    require_root();
    let dev = cluster();
    let one = "<img src=logo.svg>";
    let files = [("index.html", one), ("logo.svg", "<svg/>"), (".env", "TOKEN=private")];
    let site = directory(&dev, "site", &files);
    let arguments = ["--domain", "site.localhost", "--yes"];

    let said = ends(launch(&dev, &site, &arguments).args(["--set", "DEBUG=true"]), 2);
    assert!(said.contains("DEBUG=true") && said.contains("--allow-debug"), "{said}");
    assert_eq!(count(&dev, "/v1/repositories"), 0);

    let said = ends(&mut launch(&dev, &site, &arguments), 0);
    assert!(said.contains("web serves / and its 1 asset\n"), "{said}");
    let address = format!("http://site.localhost:{}/\n", dev.gateway.port());
    assert!(said.contains(&format!("is at {address}")), "{said}");
    assert_serves(&dev, "site.localhost", one);
    let repo = Repo { path: site.clone() };
    assert_eq!(repo.git(&["ls-files"]), "index.html\nlogo.svg\nswell.toml\n");
    let settings = fs::read_to_string(site.join(".git/config")).unwrap();
    assert!(!settings.contains(&dev.token("admin")), "{settings}");

    // A second launch changes nothing.
    let head = repo.git(&["rev-parse", "HEAD"]);
    let again = launch(&dev, &site, &arguments).arg("--json").output().unwrap();
    let result: Value = serde_json::from_slice(&again.stdout).unwrap();
    assert_eq!(result["summary"], "production runs site@1 already", "{result}");
    assert_eq!(repo.git(&["rev-parse", "HEAD"]), head);
    assert_eq!(fs::read_to_string(site.join(".git/config")).unwrap(), settings);
    assert_eq!([count(&dev, "/v1/builds"), count(&dev, "/v1/rollouts")], [1, 1]);

    // Nor does a launch in a clone, whatever its directory is called.
    let clone = Repo { path: dev.folder.path().join("clone") };
    repo.git(&["clone", "--quiet", ".", clone.path.to_str().unwrap()]);
    clone.git(&["remote", "set-url", "origin", "swell::site"]);
    ends(&mut launch(&dev, &clone.path, &[]), 0);
    assert_eq!([count(&dev, "/v1/repositories"), count(&dev, "/v1/builds")], [1, 1]);

    // Git needs only the stored login, and ends with the address.
    let file = fs::read_to_string(site.join("swell.toml")).unwrap() + "bake = '0s'\n";
    let commit = repo.write("swell.toml", &file).write("index.html", "two").commit("Change it");
    let said = ends(&mut push_on_terminal(&dev, &site), 0);
    assert!(said.contains("r2: deployed: production runs site@2"), "{said}");
    assert_eq!(last_remote_line(&said), format!("web is at {}", address.trim_end()), "{said}");
    assert_serves(&dev, "site.localhost", "two");
    let page = format!("/ui/pipelines/site/{}?branch=main", &commit[..10]);
    assert!(said.contains(&format!("remote:   http://{}{page}", dev.api)), "{said}");
    assert_eq!(dev.ended_build(&dev.newest_build("site", 1))["commit"], commit);
}

mod full {
    use super::*;

    /// A site whose build fails unless its secret has the right value.
    const WITH_SECRET: &str = r#"
        [build]
        secrets = ["license"]
        run = 'test "$(cat /run/secrets/license)" = right'

        [package]
        run = "cp index.html $OUT"

        [service.web]
        static = { dir = "." }

        [deploy.production]
        auto = ["trunk"]
    "#;

    /// A site that starts only if something listens on the port DATABASE.
    const NEEDS_A_PORT: &str = r#"
        [package]
        run = "cp index.html $OUT"

        [service.web]
        command = ["/bin/bash", "-ec", ": </dev/tcp/127.0.0.1/DATABASE; exec busybox httpd -f -p $LISTEN"]
        ports.http = "auto"
        env.LISTEN = "${address}:${port.http}"
        health = { http = "/", min_healthy = "1s" }

        [deploy.production]
        auto = ["trunk"]
    "#;

    #[test]
    fn launch_goes_on_after_a_missing_secret_a_lacking_role_and_a_failed_build() {
        require_root();
        let dev = cluster();
        dev.ok(&["env", "create", "production"]);
        let repo = repository(&dev, "shop", &[("index.html", "shop"), ("swell.toml", WITH_SECRET)]);
        repo.git(&["remote", "add", "origin", "https://git.example.com/shop.git"]);
        repo.write("index.html", "not committed");
        let as_role = |role: &str| {
            let mut command = launch(&dev, &repo.path, &[]);
            command.env("SWELL_TOKEN", dev.create_token(&[role, "--role", role]));
            command
        };

        ends(&mut as_role("viewer"), 8);
        assert_eq!(count(&dev, "/v1/repositories"), 0);
        let said = ends(&mut as_role("developer"), 8);
        assert!(said.contains("swell secret set license --pipeline shop --builds"), "{said}");
        let said = ends(launch(&dev, &repo.path, &[]).env("LICENSE", "of the shell"), 2);
        assert!(said.contains("SECRET_LICENSE"), "{said}");
        assert_eq!(dev.get("/v1/repositories/shop")["ref_count"], 0);

        let said = ends(launch(&dev, &repo.path, &[]).env("SECRET_LICENSE", "wrong"), 1);
        assert!(said.contains("not committed, so not deployed: index.html"), "{said}");
        let value = dev.folder.path().join("license");
        fs::write(&value, "right").unwrap();
        dev.ok(&["secret", "set", "shop/license", "--file", value.to_str().unwrap()]);

        let said = ends(as_role("developer").args(["--domain", "shop.localhost"]), 0);
        assert!(said.contains("`swell domain add shop.localhost shop/production/web`"), "{said}");
        assert_serves(&dev, "web.shop.production", "shop");
        assert!(repo.git(&["remote", "get-url", "origin"]).contains("git.example.com"));
    }

    #[test]
    fn unchanged_commit_is_tried_again_after_its_first_rollout_failed() {
        require_root();
        let dev = cluster();
        let database = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = database.local_addr().unwrap().port();
        drop(database);
        let file = NEEDS_A_PORT.replace("DATABASE", &port.to_string());
        let repo = repository(&dev, "shop", &[("index.html", "shop"), ("swell.toml", &file)]);
        let said = ends(&mut launch(&dev, &repo.path, &[]), 3);
        assert!(said.contains("shop@1 is quarantined"), "{said}");
        assert!(!said.contains("ready-to-deploy, release"), "{said}");
        let output = dev.ok(&["logs", "shop/web"]);
        assert!(output.contains("Connection refused"), "{output}");

        let _database = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
        let said = ends(&mut launch(&dev, &repo.path, &[]), 0);
        assert!(said.contains("lifted the quarantine of shop@1"), "{said}");
        assert_serves(&dev, "web.shop.production", "shop");
    }

    #[test]
    fn second_project_takes_neither_the_name_nor_the_domain_nor_a_remote() {
        require_root();
        let dev = cluster();
        let first = repository(&dev, "first", &[("index.html", "first")]);
        ends(&mut launch(&dev, &first.path, &["--domain", "first.localhost"]), 0);

        let second = repository(&dev, "second", &[("index.html", "second")]);
        ends(&mut launch(&dev, &second.path, &["--name", "first"]), 7);
        ends(&mut launch(&dev, &second.path, &["--domain", "first.localhost"]), 7);
        second.git(&["remote", "add", "swell", "https://git.example.com/second.git"]);
        ends(&mut launch(&dev, &second.path, &[]), 7);
        assert!(!second.path.join("swell.toml").exists(), "a refused launch changes nothing");
        assert_eq!(count(&dev, "/v1/repositories"), 1);

        let arguments = ["--remote", "live", "--domain", "second.localhost"];
        ends(&mut launch(&dev, &second.path, &arguments), 0);
        assert_serves(&dev, "first.localhost", "first");
        assert_serves(&dev, "second.localhost", "second");
    }

    #[test]
    fn push_names_no_pipeline_of_another_team() {
        require_root();
        let dev = cluster();
        dev.ok(&["team", "create", "payments"]);
        dev.ok(&["repo", "create", "mono", "--team", "default"]);
        for name in ["shop", "till"] {
            let file = format!("{name}.toml");
            dev.ok(&["pipeline", "create", name, "--repo", "mono", "--file", &file]);
        }
        dev.ok(&["team", "transfer", "payments", "--pipeline", "till"]);

        let repo = repository(&dev, "mono", &[("index.html", "mono")]);
        repo.git(&["branch", "main"]);
        let said = repo.push(&dev, "mono");
        assert!(said.contains("pipeline shop will not build main"), "{said}");
        assert!(!said.contains("till"), "{said}");

        let file = WITH_SECRET.replace(r#"secrets = ["license"]"#, "");
        repo.write("shop.toml", &file).write("till.toml", &file).commit("Add the pipeline files");
        let url = format!("http://ada:{}@{}/git/mono", dev.token("developer"), dev.api);
        let said = repo.git(&["push", "-o", "follow", &url, "trunk:main"]);
        assert!(said.contains("failed in build") && !said.contains("till"), "{said}");
        dev.newest_build("till", 0);
    }
}
