//! Caches and unchanged rebuilds with real runners: what a build finds in its workspace, and what
//! it must never find there.

use serde_json::Value;

use crate::{
    harness::{Conditions, Dev, Repo, example, require_root},
    runners::{gate, wait_for_gate},
};

const FILE: &str = "[build]\nrun = '. ./script'\n[[cache]]\nkey = ['lock']\npaths = ['deps']\n[package]\nrun = 'echo after > deps/package; cp script $OUT'\n";

/// A pipeline whose builds check their own workspace.
struct Shop {
    dev: Dev,
    repo: Repo,
    builds: usize,
}

impl Shop {
    fn on(dev: Dev) -> Self {
        dev.ok(&["repo", "create", "shop"]);
        dev.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
        let repo = Repo::of(dev.folder.path(), "shop", &example("hello"));
        repo.write("swell.toml", FILE);
        Self { dev, repo, builds: 0 }
    }

    /// Pushes a commit with this lock file and script, and returns the id of its build.
    fn push(&mut self, branch: &str, lock: &str, script: &str) -> String {
        self.repo
            .write("lock", lock)
            .write("script", &format!("set -x\n{script}\n"))
            .commit("next");
        let url = format!("http://ada:{}@{}/git/shop", self.dev.token("developer"), self.dev.api);
        self.repo.git(&["push", &url, &format!("HEAD:refs/heads/{branch}")]);
        self.builds += 1;
        self.dev.newest_build("shop", self.builds - 1)
    }

    #[track_caller]
    fn succeeded(&self, id: &str) -> Value {
        let build = self.dev.ended_build(id);
        assert_eq!(build["state"], "ready-to-deploy", "{build}");
        build
    }

    /// Pushes and builds, asserts that the cache has this `result`, and returns the API's view of
    /// the cache.
    #[track_caller]
    fn build(&mut self, branch: &str, lock: &str, result: &str, script: &str) -> Value {
        let id = self.push(branch, lock, script);
        let cache = self.succeeded(&id)["attempts"][0]["caches"][0].clone();
        assert_eq!(cache["result"], result, "{}", self.dev.ok(&["logs", &id]));
        cache
    }

    fn forget_on_runner(&self) {
        std::fs::remove_dir_all(self.dev.data().join("server/runner/caches")).unwrap();
    }
}

#[test]
fn cache_lies_unchanged_under_the_checkout_and_is_kept_from_other_branches() {
    require_root();
    let mut shop = Shop::on(Dev::start(1));
    let fill = "mkdir deps; awk 'BEGIN { srand(1); while (n++ < 2e6) print rand() }' > deps/big; echo main > deps/by; touch -d @7 deps/by; cksum deps/big > deps/sum";
    let intact = "grep main deps/by; test $(stat -c %u:%Y deps/by) = $(id -u):7; cksum deps/big | cmp - deps/sum";
    let whole = shop.build("main", "1", "miss", fill)["uploaded_bytes"].as_u64().unwrap();
    let wreck = "grep '^overlay /workspace ' /proc/mounts; echo other > deps/by; mv deps gone; rm -r gone; mkdir deps";
    assert!(
        shop.build("main", "1", "hit", &format!("{intact}; {wreck}"))["uploaded_bytes"].is_null()
    );
    let shown = shop.dev.ok(&["status", "b2"]);
    assert!(shown.contains("1 of 1 hit") && shown.contains("deps: hit, from b1"), "{shown}");

    let poisoned = shop.build("evil", "2", "fallback", &format!("{intact}; echo evil > deps/by"));
    assert!(
        poisoned["uploaded_bytes"].as_u64().unwrap() < whole / 2,
        "only its first and last chunks are new: {poisoned}"
    );
    shop.build("evil", "2", "hit", "grep evil deps/by");
    assert_eq!(shop.build("topic", "2", "fallback", intact)["restored_from"], "b1");
    shop.forget_on_runner();
    assert_eq!(shop.build("main", "2", "fallback", intact)["restored_from"], "b1");

    // The running phase keeps the mount of the runner that died. The next phase gets the mount of
    // the restarted runner.
    let id = shop.push(
        "main",
        "3",
        &format!("{} || true; {intact}; echo late >> deps/by", gate(&shop.dev)),
    );
    let sleeper = wait_for_gate(&shop.dev);
    let runner = shop.dev.role("runner", "").unwrap();
    Dev::kill(runner);
    shop.dev.wait_until("the next runner has mounted the cache", |dev| {
        let mounts = dev
            .role("runner", "")
            .filter(|pid| *pid != runner)
            .map(|pid| format!("/proc/{pid}/mounts"));
        mounts.is_some_and(|path| {
            std::fs::read_to_string(path)
                .unwrap_or_default()
                .contains(&format!("{id}-1/disk/workspace "))
        })
    });
    Dev::kill(sleeper);
    assert_eq!(shop.succeeded(&id)["attempt_count"], 1);
    let last = "grep late deps/by; cksum deps/big | cmp - deps/sum";
    shop.build("main", "3", "hit", last);

    let id = shop.push("main", "3", last);
    let earlier = shop.succeeded("b8");
    let unchanged = shop.succeeded(&id);
    assert_eq!(
        (&unchanged["unchanged_since"], &unchanged["artifact"]),
        (&earlier["id"], &earlier["artifact"])
    );
    let log = shop.dev.ok(&["logs", &id]);
    assert!(log.contains("those of b8: taking its artifact") && !log.contains("running"), "{log}");
    shop.dev.ok(&["build", "shop", "--again"]);
    assert!(shop.succeeded("b10")["unchanged_since"].is_null());
    let metrics = shop.dev.get("/metrics");
    for line in [
        "{result=\"hit\"} 4\n",
        "{result=\"fallback\"} 4\n",
        "{result=\"miss\"} 1\n",
        "swell_builds_unchanged_total 1\n",
    ] {
        assert!(metrics.as_str().unwrap().contains(line), "{line} in {metrics}");
    }
    shop.dev.stop();
    assert_eq!(shop.dev.left_behind(), [] as [String; 0]);
}

#[test]
fn cache_is_copied_without_mounts_saved_anew_when_lost_and_never_with_a_secret() {
    require_root();
    let mut shop =
        Shop::on(Dev::start_under(1, Conditions { user: Some(65534), ..Conditions::default() }));
    shop.build("main", "1", "miss", "mkdir deps; echo one > deps/by");
    shop.build("main", "1", "hit", "grep one deps/by");
    assert!(shop.dev.ok(&["logs", "b2"]).contains("copying the caches"));

    // Simulates a restored backup, which has the records of caches but not their objects.
    shop.forget_on_runner();
    let mut paths = vec![shop.dev.data().join("server/content")];
    while let Some(path) = paths.pop() {
        paths.extend(path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
        if std::fs::read(&path)
            .is_ok_and(|bytes| bytes.starts_with(swell_artifacts::cache::objects::MAGIC))
        {
            std::fs::remove_file(path).unwrap();
        }
    }
    shop.build("main", "1", "miss", "mkdir deps; echo two > deps/by");
    shop.build("main", "1", "hit", "grep two deps/by");

    let value = shop.dev.folder.path().join("value");
    std::fs::write(&value, "correct\nhorse\n").unwrap();
    shop.dev.ok(&[
        "secret",
        "set",
        "npm",
        "--file",
        value.to_str().unwrap(),
        "--pipeline",
        "shop",
        "--builds",
    ]);
    shop.repo.write(
        "swell.toml",
        &format!("{FILE}secrets = ['npm']\n")
            .replace("echo after", "printf %s \"$(cat $SWELL_SECRETS/npm)\""),
    );
    assert!(shop.build("main", "1", "miss", "mkdir deps")["uploaded_bytes"].is_null());
    assert!(shop.dev.ok(&["logs", "b5"]).contains("not saved: the cache holds the secret `npm`"));
}
