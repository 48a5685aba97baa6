//! Tests services as teams really run them: behind wrappers, with strict host checks, in images, on
//! chosen targets, and behind HTTPS.

pub mod acme;
mod containment;
mod domains;
mod full;
mod init;

use std::{
    cell::Cell,
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::Command,
};

use serde_json::Value;

use crate::{
    harness::{Client, Dev, Repo, require_root, text},
    traffic::{Traffic, ask, ask_with},
};

const HOST: &str = "web.shop.production";

const APP: &str = include_str!("services/app.py");

/// The settings of a service that is deployed quickly.
const QUICK: &str = "ports.http = 'auto'\nhealth = { http = '/up', interval = '500ms', timeout = '5s', min_healthy = '1s', start_timeout = '30s' }\nstop.drain = '1s'";

/// The pipeline `shop` in `production`.
pub struct Shop {
    client: Client,
    releases: Cell<u32>,
    rollouts: Cell<usize>,
}

impl Shop {
    pub fn create(client: &Client) -> Self {
        if !client.swell(&["env", "show", "production"]).status.success() {
            client.ok(&["env", "create", "production"]);
        }
        for line in ["repo create shop", "pipeline create shop --repo shop"] {
            client.ok(&Vec::from_iter(line.split(' ')));
        }
        Self { client: client.clone(), releases: Cell::new(0), rollouts: Cell::new(0) }
    }

    /// Deploys `app.py` with the pipeline file `file`, and returns the rollout once it has ended.
    fn deploy(&self, file: &str) -> Value {
        let number = self.releases.replace(self.releases.get() + 1) + 1;
        let out = self.client.folder.path().join("out");
        fs::create_dir_all(&out).unwrap();
        fs::write(out.join("app.py"), APP).unwrap();
        fs::write(self.client.folder.path().join("swell.toml"), file).unwrap();
        self.client.ok(&[
            "artifact",
            "push",
            "shop",
            "out",
            "--file=swell.toml",
            &format!("--commit={number:040x}"),
        ]);
        self.client.ok(&["deploy", "shop", "--env=production", "--detach"]);
        self.ended()
    }

    /// Commits and pushes `repo`, and asserts that it is built and deployed.
    #[track_caller]
    fn push(&self, repo: &Repo) {
        repo.commit("change");
        repo.push(&self.client, "shop");
        let build = self.client.ended_build(
            &self
                .client
                .newest_build("shop", self.releases.replace(self.releases.get() + 1) as usize),
        );
        assert_eq!(build["failure"], Value::Null, "{:#}", build["failure"]);
        self.assert_deployed(&self.ended());
    }

    /// The next rollout, once it has ended.
    fn ended(&self) -> Value {
        self.client.ended_rollout("shop", self.rollouts.replace(self.rollouts.get() + 1))
    }

    fn why(&self, rollout: &Value) -> String {
        self.client.ok(&["why", rollout["id"].as_str().unwrap()])
    }

    #[track_caller]
    fn assert_deployed(&self, rollout: &Value) {
        assert_eq!(rollout["state"], "deployed", "{}", self.why(rollout));
        self.client.wait_until("the gateway routes", |client| {
            ask(client.gateway, HOST, "/").is_ok_and(|(status, _)| ![502, 503].contains(&status))
        });
    }

    #[track_caller]
    fn get(&self, path: &str) -> String {
        let (status, body) = ask(self.client.gateway, HOST, path).unwrap();
        assert_eq!(status, 200, "{body}");
        body
    }

    /// A repository with `files`.
    fn repo(&self, files: &[(&str, &str)]) -> Repo {
        let source = self.client.folder.path().join("source");
        fs::create_dir_all(&source).unwrap();
        fs::write(source.join("README"), "").unwrap();
        let repo = Repo::of(self.client.folder.path(), "shop", &source);
        for (path, content) in files {
            repo.write(path, content);
        }
        repo
    }

    /// Runs a script in the test's directory, and returns its output.
    #[track_caller]
    fn sh(&self, script: &str) -> String {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.client.folder.path())
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{script}: {}{}",
            text(&output.stdout),
            text(&output.stderr)
        );
        text(&output.stdout)
    }
}

#[track_caller]
fn assert_undisturbed(users: Traffic) {
    let met = users.stop();
    assert!(
        met.requests() > 0 && met.failures.is_empty(),
        "of {} requests these failed: {:?}",
        met.requests(),
        met.failures
    );
}

#[test]
fn program_behind_a_wrapper_is_probed_like_a_visitor_gets_its_values_and_finishes_its_requests() {
    require_root();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    let file = format!(
        "[service.web]\ncommand = ['sh', '-c', 'python3 app.py; echo ended']\nenv.W = 'a$$b'\n{QUICK}\n[deploy.production]\nbake = '0s'\n"
    );
    // `/up` redirects to HTTPS, and every page refuses other hosts.
    shop.assert_deployed(&shop.deploy(&file));

    dev.ok(&["reconfigure", "shop", "--set", "V=pa$$word$x${y}"]);
    shop.assert_deployed(&shop.ended());
    assert_eq!([shop.get("/env/V"), shop.get("/env/W")], ["pa$$word$x${y}", "a$$b"]);

    // The service answers this request three seconds after it gets SIGTERM.
    let mut slow = TcpStream::connect(dev.gateway).unwrap();
    write!(slow, "POST /until-stopped HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").unwrap();
    dev.ok(&["restart", "shop"]);
    let mut answer = String::new();
    slow.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("finished"), "{answer}");

    let redirects_to_a_broken_page =
        shop.deploy(&file.replace("env.W = 'a$$b'", "env.BROKEN = 'yes'").replace("'30s'", "'8s'"));
    assert!(
        shop.why(&redirects_to_a_broken_page).contains("answered 500"),
        "{}",
        shop.why(&redirects_to_a_broken_page)
    );
    assert_eq!(redirects_to_a_broken_page["state"], "rolled-back");
}

#[test]
fn build_has_its_tags_is_not_root_and_may_name_its_own_folder() {
    require_root();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    let package = r#"test $(id -u) != 0 && cp -r . $OUT && git describe --tags > $OUT/version && python3 -m venv --without-pip $OUT/venv &&
        printf '#!%s/venv/bin/python3\nimport runpy; runpy.run_path("app.py")' $OUT | install /dev/stdin $OUT/venv/bin/app"#;
    let file = format!(
        "build.history = true\npackage.run = '''{package}'''\n[service.web]\ncommand = ['venv/bin/app']\n{QUICK}\n[deploy.production]\nauto = ['main']\nbake = '0s'"
    );
    let repo = shop.repo(&[("app.py", APP), ("swell.toml", &file)]);
    repo.commit("second");
    repo.git(&["tag", "--annotate", "--message=first", "v1.0.0"]);
    let push_tags = || {
        let url = format!("http://swell:{}@{}/git/shop", dev.token("admin"), dev.api);
        repo.git(&["push", "--quiet", "--tags", &url])
    };
    push_tags();
    repo.write("README", "third");
    shop.push(&repo);
    assert!(shop.get("/file/version").starts_with("v1.0.0-1-g"), "{}", shop.get("/file/version"));
    assert_eq!(ask(dev.gateway, HOST, "/file/.git/config").unwrap().0, 404);

    // The commit already has an artifact, but the new tag makes the version in that artifact stale.
    repo.git(&["tag", "v1.1.0"]);
    push_tags();
    dev.ok(&["build", "shop", "--ref", "refs/tags/v1.1.0"]);
    dev.ok(&["deploy", "shop", "--env=production", "--release=shop@2"]);
    dev.wait_until("the gateway serves the tag", |_| shop.get("/file/version") == "v1.1.0\n");
}

#[test]
fn static_site_is_served_after_init_and_browsers_drop_a_page_that_was_rolled_back() {
    require_root();
    crate::network::enter();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    let repo = shop.repo(&[("index.html", "good")]);
    assert!(dev.command().arg("init").current_dir(&repo.path).output().unwrap().status.success());

    shop.push(&repo);
    shop.push(repo.write("index.html", "bad").write(
        "swell.toml",
        &(fs::read_to_string(repo.path.join("swell.toml")).unwrap() + "bake = '0s'\n"),
    ));

    let head = shop
        .sh(&format!("curl -sI --noproxy '*' -H 'Host: {HOST}' http://{}/", dev.gateway))
        .to_lowercase();
    let tag = head.split("etag: ").nth(1).unwrap().lines().next().unwrap();
    let revisit =
        || ask_with(dev.gateway, HOST, "/", &format!("If-None-Match: {tag}\r\n")).unwrap();
    assert_eq!(revisit(), (304, String::new()));
    dev.ok(&["rollback", "shop", "--why", "a test"]);
    assert_eq!(revisit(), (200, "good".to_owned()));
}

/// Creates the OCI layout `oci`, with a web server that serves the image's whole file system.
const BUSYBOX_IMAGE: &str = "
    mkdir -p root/bin; cp /bin/busybox root/bin; echo -n image | tee root/up > root/index.html
    umoci init --layout oci; umoci new --image oci:web; umoci insert --image oci:web root /
    umoci config --image oci:web --config.entrypoint /bin/busybox --config.cmd sh \
        --config.cmd -c --config.cmd 'exec /bin/busybox httpd -f -p $PORT -h /'";

#[test]
fn service_runs_the_entry_point_of_its_image_and_sees_no_program_of_the_target() {
    require_root();
    crate::network::enter();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    shop.sh(BUSYBOX_IMAGE);
    dev.ok(&["image", "import", "oci", "--name", "web"]);

    shop.assert_deployed(&shop.deploy(&format!("[service.web]\nimage = 'web'\n{QUICK}")));
    assert_eq!(shop.get("/"), "image");
    assert_eq!(ask(dev.gateway, HOST, "/usr/bin/git").unwrap().0, 404);
}

pub fn flag_changes_at_the_endpoint_of_a_service_without_a_rollout(dev: &Dev) {
    let shop = Shop::create(dev);
    shop.assert_deployed(
        &shop.deploy(&format!("[service.web]\ncommand = ['python3', 'app.py']\n{QUICK}")),
    );

    let endpoint = shop.get("/env/OFREP_ENDPOINT");
    let evaluate = || -> Value {
        let url = format!("{endpoint}ofrep/v1/evaluate/flags/checkout");
        let body = r#"{"context":{"targetingKey":"ada"}}"#;
        let answer = shop.sh(&format!("curl -s --noproxy '*' -d '{body}' '{url}'"));
        serde_json::from_str(&answer).unwrap()
    };
    dev.wait_until("the flag is unknown", |_| evaluate()["errorCode"] == "FLAG_NOT_FOUND");

    for (switch, value) in [("--on", true), ("--off", false)] {
        dev.ok(&["flag", "set", "shop", "checkout", switch]);
        dev.wait_until(&format!("the flag is {value}"), |_| evaluate()["value"] == value);
    }
    assert_eq!(dev.get("/v1/rollouts?pipeline=shop")["items"].as_array().unwrap().len(), 1);
}
