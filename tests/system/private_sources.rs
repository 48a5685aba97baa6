//! Tests private repositories with submodules and LFS over real ssh and https, using logins that
//! refer to secrets, and the site's own CA.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use reqwest::Method;
use serde_json::{Value, json};
use swell_values::digest::Digest;

use crate::{
    harness::{Client, Repo, require_root, text},
    servers::{Servers, Setup},
};

const TOKEN: &str = "token-of-the-forge";

/// Creates a repository in `host`. Its file `large` is stored in LFS, and contains the repository's
/// name.
fn repository(host: &Path, name: &str) -> Repo {
    let repo = Repo::of(host, name, tempfile::tempdir().unwrap().path());
    let oid = Digest::of(name.as_bytes()).hex();
    fs::create_dir_all(host.join("objects")).unwrap();
    fs::write(host.join("objects").join(&oid), name).unwrap();
    repo.write(
        "large",
        &format!(
            "version https://git-lfs.github.com/spec/v1\noid sha256:{oid}\nsize {}\n",
            name.len()
        ),
    );
    repo.write(".gitattributes", "large filter=lfs -text\n").commit("add a large file");
    repo
}

/// Commits the head of `child` as the submodule `sub`.
fn nest(parent: &Repo, child: &Repo, url: &str) -> String {
    fs::create_dir_all(parent.path.join("sub")).unwrap();
    parent.git(&[
        "update-index",
        "--add",
        "--cacheinfo",
        "160000",
        child.git(&["rev-parse", "HEAD"]).trim(),
        "sub",
    ]);
    parent
        .write(".gitmodules", &format!("[submodule \"sub\"]\npath = sub\nurl = {url}\n"))
        .commit("add a submodule")
}

/// Requests a build, and asserts that its record or the refusal contains `expected`.
#[track_caller]
fn assert_build(client: &Client, mut request: Value, expected: &str) {
    request["again"] = true.into();
    let (_, answer) =
        client.request(Method::POST, "/v1/builds", |post| post.json(&request)).unwrap();
    let ended = answer["id"].as_str().map_or(answer.clone(), |id| client.ended_build(id));
    assert!(ended.to_string().contains(expected), "{ended:#}");
}

#[test]
fn private_sources_are_built_with_logins_that_reach_no_disk_and_no_fork() {
    require_root();
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).display().to_string();
    fs::write(file("token"), TOKEN).unwrap();
    let mut host = Command::new("unshare");
    host.args(["--mount", "/usr/bin/python3", "-c", include_str!("private_host.py")])
        .current_dir(folder.path());
    let mut host = host.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let ports = BufReader::new(host.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let [https_host, ssh_host] =
        [0, 1].map(|index| format!("127.0.0.1:{}", ports.split(' ').nth(index).unwrap()));
    let https = format!("https://{https_host}");
    let ssh = format!("ssh://root@{ssh_host}/shop");

    let [shop, lib, deep] = ["shop", "lib", "deep"].map(|name| repository(folder.path(), name));
    let package = |check: &str| format!("[package]\nrun = '{check}; cp large $OUT'\n");
    let of_lib = nest(
        lib.write("swell.toml", &package("test $(cat large sub/large) = libdeep")),
        &deep,
        "../deep",
    );
    shop.write(
        "swell.toml",
        &package("test $(cat large sub/large sub/sub/large) = shoplibdeep; test $(grep -rl 127.0.0.1 .git | wc -l) = 0"),
    );
    nest(&shop, &lib, &format!("{https}/lib"));

    let server_config = format!("[git]\nca_file = {:?}\n", file("ca.pem"));
    fs::write(file("runner.toml"), &server_config).unwrap();
    let servers = Servers::start(Setup {
        servers: 1,
        server_config,
        env: vec![("no_proxy", "*".to_owned())],
        ..Setup::default()
    });
    let client = servers.at(1);
    let join = servers.join_token(&["--role", "runner"]);
    servers.spawn(
        "runner-1",
        servers.command("runner-1", &["runner", "--config", &file("runner.toml"), "--join", &join]),
    );
    let ok = |line: &str| client.ok(&line.split(' ').collect::<Vec<_>>());
    let build = |pipeline: &str, expected: &str| {
        assert_build(&client, json!({ "pipeline": pipeline }), expected)
    };

    ok(&format!("secret set key --file {} --pipeline shop --host {ssh_host}", file("deploy_key")));
    ok(&format!(
        "secret set token --file {} --shared --pipeline shop --pipeline lib --pipeline app --host {https_host}",
        file("token")
    ));
    ok(&format!("pipeline create shop --url {ssh} --no-supersede"));
    for (pinned, expected) in [
        ("deploy_key.pub", "Host key verification failed"),
        ("host_key.pub", "submodule `sub`: `https:"),
    ] {
        ok(&format!(
            "pipeline edit shop --login {ssh} --login-secret key --host-keys {}",
            file(pinned)
        ));
        build("shop", expected);
    }
    for (secret, expected) in
        [("key", "allow the secret of the login"), ("token", "ready-to-deploy")]
    {
        ok(&format!("pipeline edit shop --login {https} --login-secret {secret}"));
        build("shop", expected);
    }
    assert!(ok("pipeline show shop").contains(&format!("{https} with secret token")));
    let by_developer = client
        .command()
        .env("SWELL_TOKEN", client.token("developer"))
        .args(["pipeline", "edit", "shop", "--logout", &https])
        .output();
    assert_eq!(by_developer.unwrap().status.code(), Some(8));

    // The runner has these commits by now, but must not reuse them for another pipeline or for a
    // fork.
    ok(&format!("pipeline create lib --url {https}/lib --no-supersede"));
    assert_build(&client, json!({ "pipeline": "lib", "commit": of_lib }), "/lib` refuses access");
    ok(&format!("pipeline edit lib --login {https} --login-secret token"));
    build("lib", "ready-to-deploy");
    assert_build(
        &client,
        json!({ "pipeline": "lib", "commit": of_lib, "ref": "refs/pull/7/head" }),
        "/deep` refuses access",
    );

    // Nor for a pipeline whose own secret only has the name of the right one.
    fs::write(file("guess"), "a-wrong-token").unwrap();
    ok(&format!("pipeline create thief --url {https}/lib"));
    ok(&format!("secret set token --file {} --pipeline thief --host {https_host}", file("guess")));
    ok(&format!("pipeline edit thief --login {https} --login-secret token"));
    assert_build(&client, json!({ "pipeline": "thief", "commit": of_lib }), "/lib` refuses access");

    // The same two repositories, now hosted by the cluster, with their LFS files on another server.
    let lfs = format!("[lfs]\nurl = {https}/lib.git/info/lfs\n");
    deep.write(".lfsconfig", &lfs).commit("name the LFS server");
    nest(lib.write(".lfsconfig", &lfs), &deep, "../deep.git");
    for (repo, name) in [(&deep, "deep"), (&lib, "lib")] {
        ok(&format!("repo create {name}"));
        repo.push(&client, name);
    }
    ok("pipeline create app --repo lib --no-supersede");
    build("app", "failed to fetch LFS files");
    ok(&format!("pipeline edit app --login {https} --login-secret token"));
    build("app", "may not read the hosted repository deep");
    ok("pipeline edit app --submodule-repos deep");
    build("app", "ready-to-deploy");

    servers.stop("runner-1");
    servers.stop(1);
    let key = fs::read_to_string(file("deploy_key")).unwrap();
    let mut search = Command::new("grep");
    search.args([
        "-rlsF",
        "--exclude=disk.img",
        "-e",
        TOKEN,
        "-e",
        key.lines().nth(4).unwrap(),
        "/dev/shm",
    ]);
    assert_eq!(text(&search.arg(client.folder.path()).output().unwrap().stdout), "");
    assert!(host.wait().unwrap().success());
}
