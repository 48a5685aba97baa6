//! What a team's owner does without an administrator, and what a developer cannot do in production.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
};

use crate::{
    harness::{Client, Conditions, Dev, Repo, example, git, require_root, text},
    release_process::assert_reaches,
};

/// A web server whose page is the secret that it got.
const APP: &str = r#"
package.run = 'echo 1 > $OUT/version'
deploy.staging = { auto = ['main'], waves = ['100%'], bake = '1s' }
deploy.production = { auto = ['main'] }

[service.web]
command = ['sh', '-c', 'cd /tmp; printenv KEY > index.html; exec python3 -m http.server $PORT']
ports.http = 'auto'
env.PORT = '${port.http}'
secrets.KEY = 'key'
health = { port = 'http', http = '/', interval = '500ms', min_healthy = '1s' }
stop.drain = '0s'
"#;

/// The holder of a token.
struct User<'c> {
    client: &'c Client,
    token: String,
}

impl<'c> User<'c> {
    fn new(client: &'c Client, name: &str, role: &str) -> Self {
        Self { client, token: client.create_token(&[name, "--role", role]) }
    }

    /// Runs `swell`, and returns its output or its error.
    fn tries(&self, line: &str) -> Result<String, String> {
        let mut command = self.client.command();
        let output =
            command.env("SWELL_TOKEN", &self.token).args(line.split(' ')).output().unwrap();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    #[track_caller]
    fn runs(&self, line: &str) -> String {
        self.tries(line).unwrap()
    }

    #[track_caller]
    fn is_refused(&self, line: &str, code: &str) {
        let said = self.tries(line).expect_err(line);
        assert!(said.contains(&format!("error[{code}]")), "{line}: {said}");
    }

    fn pushes(&self, repo: &Repo) -> bool {
        let url = format!("http://git:{}@{}/git/till", self.token, self.client.api);
        git(&repo.path, &["push", &url, "main"]).status.success()
    }
}

fn page(client: &Client, host: &str) -> String {
    let mut stream = TcpStream::connect(client.gateway).unwrap();
    write!(stream, "GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn owner_ships_a_new_application_with_a_secret_and_a_domain_without_an_administrator() {
    require_root();
    let dev = Dev::start(1);
    let admin = User::new(&dev, "root", "admin");
    admin.runs("env create staging");
    admin.runs("env create production");
    admin.runs("team create pay --owner paula --env staging --domain pay.test");
    let paula = User::new(&dev, "paula", "member");
    let outsider = User::new(&dev, "eve", "developer");

    paula.runs("repo create till");
    paula.runs("pipeline create till --repo till");
    fs::write(dev.folder.path().join("key"), "open-sesame").unwrap();
    paula.runs("secret set key --pipeline till --services --file key");
    let repo = Repo::of(dev.folder.path(), "till", &example("hello"));
    repo.write("swell.toml", APP).commit("Serve the key");
    assert!(!outsider.pushes(&repo));
    assert!(paula.pushes(&repo));

    assert_reaches(&dev, "r1", "deployed");
    paula.runs("domain add till.pay.test till/staging/web");
    dev.wait_until("the domain serves", |dev| page(dev, "till.pay.test").contains("open-sesame"));
    paula.is_refused("deploy till --env production", "team_not_allowed");
    paula.is_refused("domain add bank.test till/staging/web", "team_not_allowed");
    outsider.is_refused("pipeline create copy --repo till", "not_found");
    outsider.is_refused("secret set key --pipeline till --services --file key", "not_found");

    paula.runs("service-account create pay/ci --role developer");
    let token = paula.runs("token create pay/ci --role service").trim().to_owned();
    let program = User { client: &dev, token };
    program.runs("hold set till --env staging --why audit");
    program.is_refused("approve r1", "forbidden");
    paula.runs("token revoke pay/ci");
    program.is_refused("status till", "unauthorized");
}

/// Makes the release `shop@NUMBER`, whose service does nothing.
fn upload(by: &User<'_>, number: u32) {
    let file = "deploy.production = { waves = [1, '100%'], bake = '1s' }\n[service.app]\n\
                command = ['sleep', '9999']\nhealth.min_healthy = '1s'\nstop.drain = '0s'\n";
    let folder = by.client.folder.path();
    fs::create_dir_all(folder.join("out")).unwrap();
    fs::write(folder.join("out/version"), number.to_string()).unwrap();
    fs::write(folder.join("swell.toml"), file).unwrap();
    by.runs(&format!("artifact push shop out --file=swell.toml --commit={number:040x}"));
}

#[test]
fn developer_stops_a_rollout_in_production_but_does_not_steer_it() {
    require_root();
    let dev = Dev::start(2);
    let admin = User::new(&dev, "root", "admin");
    let eve = User::new(&dev, "eve", "developer");
    for line in ["env create production", "repo create shop", "pipeline create shop --repo shop"] {
        admin.runs(line);
    }
    for number in 1..=3 {
        upload(&admin, number);
        admin.runs("deploy shop --env production");
    }
    upload(&admin, 4);
    admin.runs("env edit production --min-bake 10m");
    admin.runs("deploy shop --env production --detach");
    dev.wait_until("r4 bakes", |dev| dev.get("/v1/rollouts/r4")["gate"]["gate"] == "bake");
    admin.runs("env protect production --operator olga");

    eve.is_refused("promote r4", "not_operator");
    eve.is_refused("promote r4 --force --why now", "not_operator");
    eve.runs("abort r4");
    assert_reaches(&dev, "r4", "rolled-back");

    admin.runs("env freeze production --why audit");
    admin.runs("hold set shop --env production --why audit");
    let attacks = [
        "restart shop",
        "rollback shop --to shop@1",
        "hold lift shop --env production",
        "env unquarantine production shop@4",
    ];
    let is_stopped = |line: &str| eve.tries(line).is_err_and(|said| said.contains("not_operator"));
    assert_eq!(attacks.map(is_stopped), [true; 4], "{attacks:?}");

    eve.runs("rollback shop");
    eve.is_refused("rollback shop", "not_operator");
    User::new(&dev, "olga", "developer").runs("hold lift shop --env production");
    admin.runs("grant add eve operator --pipeline shop --env production");
    eve.runs("env unquarantine production shop@4");
}

mod full {
    use super::*;

    const WORKER: &str = "package.run = 'touch $OUT/x'\n\
        service.app = { command = ['sleep', '9999'], health.min_healthy = '1s' }\n\
        [deploy.staging]\nwaves = ['100%']\nbake = '1s'\n";

    /// Paula's team `pay` has the pipeline `till`, whose working copy is returned.
    fn set_up(dev: &Dev) -> (User<'_>, Repo) {
        dev.ok(&["env", "create", "staging"]);
        dev.ok(&["team", "create", "pay", "--owner=paula", "--env=staging"]);
        let paula = User::new(dev, "paula", "member");
        paula.runs("repo create till");
        paula.runs("pipeline create till --repo till");
        let repo = Repo::of(dev.folder.path(), "till", &example("hello"));
        repo.write("swell.toml", WORKER);
        (paula, repo)
    }

    /// Commits and pushes, and returns the build that follows the `earlier` ones.
    fn build(by: &User<'_>, repo: &Repo, earlier: usize) -> String {
        repo.commit("Try it");
        assert!(by.pushes(repo));
        by.client.ended_build(&by.client.newest_build("till", earlier)).to_string()
    }

    #[test]
    fn team_gets_neither_the_grant_of_a_name_that_it_takes_nor_the_metrics_of_others() {
        require_root();
        let agent_config = "[policy.grant.till]\ngroups = ['daemon']\n".to_owned();
        let dev = Dev::start_under(1, Conditions { agent_config, ..Conditions::default() });
        let (paula, repo) = set_up(&dev);

        build(&paula, &repo, 0);
        paula.tries("deploy till --env staging").unwrap_err();
        let said = paula.runs("status r1");
        assert!(said.contains("grant for till is not for team pay"), "{said}");

        let gate = "gates = [{ prometheus = 'sum(revenue)', below = 1 }]";
        build(&paula, repo.write("swell.toml", &format!("{WORKER}{gate}")), 1);
        paula.is_refused("deploy till --env staging", "team_not_allowed");
    }

    #[test]
    fn submodule_below_a_local_root_needs_to_be_a_source_of_the_team() {
        require_root();
        let root = tempfile::tempdir().unwrap();
        let library = Repo::of(root.path(), "lib", &example("hello"));
        let commit = library.write("secret", "of another team").commit("Add a secret");
        let address = library.path.display().to_string();
        let runner_config = format!("[git]\nlocal_roots = [{:?}]\n", root.path());
        let dev = Dev::start_under(0, Conditions { runner_config, ..Conditions::default() });
        let (paula, repo) = set_up(&dev);

        fs::create_dir(repo.path.join("lib")).unwrap();
        repo.git(&["update-index", "--add", "--cacheinfo", "160000", &commit, "lib"]);
        repo.write(".gitmodules", &format!("[submodule \"lib\"]\npath = lib\nurl = {address}\n"));
        let refused = build(&paula, &repo, 0);
        assert!(refused.contains("not among the sources of the pipeline's team"), "{refused}");

        dev.ok(&["team", "allow", "pay", "--source", &address]);
        paula.runs("build till --again");
    }
}
