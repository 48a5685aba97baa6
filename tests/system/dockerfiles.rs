//! Builds and deploys projects that have a Dockerfile.

mod full;
mod several;

use std::{cell::Cell, fs};

use serde_json::Value;

use crate::{
    harness::{Client, Repo, require_root, text},
    network,
    servers::{Servers, Setup},
    test_images,
    traffic::ask,
};

/// `deps` differs each time that the step which writes it runs.
const DOCKERFILE: &str = r#"FROM base AS build
WORKDIR /src
COPY lock .
RUN cat /proc/sys/kernel/random/uuid > deps
COPY page .
RUN mkdir /out && tr a-z A-Z < page > /out/page && cp deps /out

FROM base AS unneeded
RUN false

FROM base
COPY --from=build --chown=app /out /www
USER app
WORKDIR /www
CMD ["httpd", "-f", "-p", "8080"]
"#;

const FILE: &str = "[build]
dockerfile = 'Dockerfile'
[test]
run = 'test -s page && test $(id -un):$HOME = app:/home/app && touch /workspace/report'
[service.web]
ports.http = 8080
health = { http = '/page', interval = '200ms', min_healthy = '500ms' }
stop = { drain = '0s', signal = 'KILL' }
[deploy.production]
auto = ['main']
bake = '0s'
keep_warm = '0s'
";

/// The pipeline `shop`, in a cluster that has the image `base`.
struct Project {
    client: Client,
    repo: Repo,
    builds: Cell<usize>,
}

impl Project {
    fn create(client: &Client, file: &str) -> Self {
        test_images::import(client, "base");
        client.ok(&["repo", "create", "shop"]);
        client.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
        let empty = client.folder.path().join("empty");
        fs::create_dir_all(&empty).unwrap();
        let repo = Repo::of(client.folder.path(), "shop", &empty);
        repo.write("swell.toml", file);
        Self { client: client.clone(), repo, builds: Cell::new(0) }
    }

    /// Pushes a commit with this file, and returns the id of its build.
    fn push(&self, file: &str, content: &str) -> String {
        self.repo.write(file, content).commit("change");
        self.repo.push_until_taken(&self.client, "shop");
        self.client.newest_build("shop", self.builds.replace(self.builds.get() + 1))
    }

    fn log(&self, id: &str) -> String {
        text(&self.client.swell(&["logs", id]).stdout)
    }

    /// Waits for a build to succeed, and returns the states of its steps, such as "cached done".
    #[track_caller]
    fn steps(&self, id: &str) -> String {
        let build = self.client.ended_build(id);
        assert!(build["attempts"][0]["failure"].is_null(), "{build:#}\n{}", self.log(id));
        assert_eq!(build["attempts"].as_array().unwrap().len(), 1, "{build:#}");
        let steps = build["attempts"][0]["steps"].as_array().unwrap();
        let state = |step: &Value| step["state"].as_str().unwrap().to_owned();
        steps.iter().map(state).collect::<Vec<_>>().join(" ")
    }

    /// Builds `dockerfile`, which must fail with `words` in its reason or hint. Returns the log.
    #[track_caller]
    fn assert_fails(&self, dockerfile: &str, words: &str) -> String {
        let id = self.push("Dockerfile", dockerfile);
        let build = self.client.ended_build(&id);
        let failure = build["attempts"][0]["failure"].to_string();
        let log = self.log(&id);
        assert!(failure.contains(words), "{dockerfile}\n{build:#}\n{log}");
        log
    }
}

#[test]
fn dockerfile_is_built_and_served_and_a_changed_line_reruns_no_dependency() {
    require_root();
    network::enter();
    let servers = Servers::start(Setup { servers: 1, agents: 1, ..Setup::fleet() });
    let client = servers.at(1);
    let get = |path: &str| {
        let (status, body) = ask(client.gateway, "web.shop.production", path).ok()?;
        (status == 200).then_some(body)
    };
    let shop = Project::create(&client, FILE);
    shop.repo.write("Dockerfile", DOCKERFILE).write("lock", "1");

    assert_eq!(shop.steps(&shop.push("page", "one")), ["done"; 7].join(" "));
    client.wait_until("the page is served", |_| get("/page").as_deref() == Some("ONE"));
    let deps = get("/deps").unwrap();

    let id = shop.push("page", "two");
    assert_eq!(shop.steps(&id), "cached cached cached done done done done");
    assert!(shop.log(&id).contains("step 3: cached"), "{}", shop.log(&id));
    client.wait_until("the change is served", |_| get("/page").as_deref() == Some("TWO"));
    assert_eq!(get("/deps").unwrap(), deps);

    shop.assert_fails(
        &DOCKERFILE.replace("mkdir /out", "exit 3"),
        "Dockerfile, line 6: `RUN exit 3",
    );
}
