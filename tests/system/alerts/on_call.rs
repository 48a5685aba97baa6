//! A cluster together with everything that the person on call looks at.

use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use serde_json::Value;

use crate::{
    harness::{Client, mount},
    notifications::{SECRET, receive},
    servers::{Servers, Setup},
};

pub struct OnCall {
    pub servers: Servers,
    /// The events that the pager has received, each once.
    paged: Arc<Mutex<Vec<Value>>>,
    _secret: tempfile::NamedTempFile,
}

impl OnCall {
    pub fn start(setup: Setup) -> Self {
        let pager = TcpListener::bind("127.0.0.1:0").unwrap();
        let secret = tempfile::NamedTempFile::new().unwrap();
        fs::write(&secret, SECRET).unwrap();
        let server_config = format!(
            "[[webhook]]\nname = 'pager'\nurl = 'http://{}'\nsecret_file = {:?}\n\
             topics = ['condition']\n",
            pager.local_addr().unwrap(),
            secret.path()
        );

        let paged = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&paged);
        std::thread::spawn(move || listen(&pager, &received));
        Self { servers: Servers::start(Setup { server_config, ..setup }), paged, _secret: secret }
    }

    /// A client of a follower, if there is one.
    pub fn client(&self) -> Client {
        let leader = self.servers.leader();
        self.servers.at(self.servers.others(leader).first().copied().unwrap_or(leader))
    }

    pub fn metric(&self, series: &str) -> Option<f64> {
        let metrics = self.client().get("/metrics");
        metrics.as_str()?.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }

    fn count(&self, kind: &str) -> f64 {
        self.metric(&format!("swell_conditions{{kind=\"{kind}\"}}")).unwrap()
    }

    pub fn pages(&self) -> Vec<Value> {
        self.paged.lock().unwrap().clone()
    }

    /// Number of the notifications that a condition of `kind` has `begun` or `ended`.
    pub fn pages_of(&self, kind: &str, verb: &str) -> usize {
        let name = format!("condition.{verb}");
        self.pages()
            .iter()
            .filter(|page| page["data"]["kind"] == kind && page["kind"] == name)
            .count()
    }

    /// The failures on the dashboard's first page.
    pub fn failures(&self) -> Vec<Value> {
        let overview = self.client().get("/v1/overview");
        let conditions = overview["conditions"].as_array().unwrap();
        conditions.iter().filter(|condition| condition["failure"] == true).cloned().collect()
    }

    /// Waits for the notification of `kind`, and checks the other places. `swell status` and
    /// `swell doctor` must both say `phrase`.
    #[track_caller]
    pub fn assert_shown(&self, kind: &str, phrase: &str) {
        let client = self.client();
        client.wait_until(&format!("{kind} is notified"), |_| self.pages_of(kind, "begun") > 0);
        client.wait_until("the metric counts it", |_| self.count(kind) > 0.0);
        client.wait_until("the dashboard lists it", |_| {
            self.failures().iter().any(|one| one["kind"] == kind && one["since"].is_u64())
        });

        for said in [client.ok(&["status"]), client.fails(&["doctor"], 1)] {
            println!("{said}");
            assert!(said.contains(phrase), "`{phrase}` is missing");
        }
    }

    /// Waits for the end of all conditions of `kinds`, after which nothing may be wrong.
    #[track_caller]
    pub fn assert_cleared(&self, kinds: &[&str]) {
        let client = self.client();
        for kind in kinds {
            client.wait_until(&format!("the end of {kind} is notified"), |_| {
                self.pages_of(kind, "ended") == self.pages_of(kind, "begun")
            });
            client.wait_until("the metric is zero", |_| self.count(kind) == 0.0);
        }

        client.wait_until("the dashboard lists no failure", |_| self.failures().is_empty());
        let status = client.ok(&["status"]);
        assert!(!status.contains("hint:"), "{status}");
        client.ok(&["doctor"]);
    }
}

fn listen(pager: &TcpListener, paged: &Mutex<Vec<Value>>) {
    let mut seen = Vec::new();
    for stream in pager.incoming().flatten() {
        let delivery = receive(&stream, 204);
        if !seen.contains(&delivery.id) {
            println!("{}", delivery.body);
            let events = delivery.body["data"]["events"].as_array().unwrap();
            paged.lock().unwrap().extend_from_slice(events);
            seen.push(delivery.id);
        }
    }
}

/// Mounts a small file system as the data directory of `name`. It goes away with the cluster.
pub fn small_disk(servers: &Servers, name: &str) -> PathBuf {
    let disk = servers.data(name);
    fs::create_dir(&disk).unwrap();
    mount(&["-t", "tmpfs", "-o", "size=32m,mode=755", "tmpfs", &disk.to_string_lossy()]);
    disk
}

/// Fills a [`small_disk`], and returns the file that does it.
pub fn fill(disk: &Path) -> PathBuf {
    let filler = disk.join("filler");
    fs::write(&filler, vec![1; 33 << 20]).unwrap_err();
    filler
}
