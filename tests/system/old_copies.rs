//! Moves a PostgreSQL away from a target that is cut off, and lets that target return while users
//! store rows. Every row that they got a confirmation for must be in the new database.

use std::{
    fs,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use crate::{
    network::ROUTER,
    site::Site,
    test_images,
    traffic::{Traffic, ask},
};

const HOST: &str = "web.shop.production";

/// The worker's drain outlasts the test, so only a fence can stop it in time.
const FILE: &str = "
[service.web]
command = ['/usr/bin/python3', 'rows.py']
ports.http = 8000
health = { http = '/', interval = '500ms', timeout = '5s', min_healthy = '0s' }

[service.worker]
command = ['/usr/bin/python3', 'rows.py', 'work', 'FOLDER']
health.min_healthy = '0s'
stop.drain = '1h'

[accessory.db]
image = 'postgres'
ports.sql = 5432
data.pg = '/var/lib/postgresql/data'
env.POSTGRES_HOST_AUTH_METHOD = 'trust'
health = { interval = '500ms', timeout = '5s', min_healthy = '0s' }

[deploy.production]
waves = ['100%']
bake = '0s'
";

/// Two targets that each run `web` and `worker`. The database begins on `old`.
struct Shop {
    site: Site,
    old: String,
    new: &'static str,
    /// The rows for which a user got status 200, since [`Self::start_users`].
    confirmed: Arc<Mutex<Vec<String>>>,
}

impl Shop {
    fn start() -> Self {
        let site = Site::start(2);
        test_images::import(&site, "postgres");
        let out = site.folder.path().join("out");
        fs::create_dir_all(&out).unwrap();
        // The folder tells this test's workers from those of other tests.
        let file = FILE.replace("FOLDER", site.folder.path().to_str().unwrap());
        fs::write(out.join("swell.toml"), file).unwrap();
        fs::write(out.join("rows.py"), include_str!("old_copies/rows.py")).unwrap();

        let mut shop = Self { site, old: String::new(), new: "", confirmed: Arc::default() };
        shop.swell("repo create shop");
        shop.swell("pipeline create shop --repo shop");
        shop.swell(&format!("artifact push shop out --file=out/swell.toml --commit={:040x}", 1));
        shop.swell("deploy shop --env production");

        let accessories = shop.site.get("/v1/pipelines/shop/accessories");
        let service = &accessories["items"][0]["deployment"]["health"]["services"][0];
        shop.old = service["data"]["names"][0].as_str().unwrap().to_owned();
        shop.new = if shop.old == "web-1" { "web-2" } else { "web-1" };
        shop.wait_until_stores_rows("web-1");
        shop.wait_until_stores_rows("web-2");
        shop
    }

    #[track_caller]
    fn swell(&self, line: &str) -> String {
        let output = self.site.swell(&Vec::from_iter(line.split(' ')));
        let said = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        println!("$ swell {line}\n{said}");
        assert!(output.status.success(), "{line}: {said}");
        said
    }

    /// Drops the old target's packets that match the nftables `rule` at `hook`.
    fn drop_packets(&self, hook: &str, rule: &str) {
        let chain =
            format!("chain {hook} {{ type filter hook {hook} priority -400; {rule} drop; }}");
        self.site.targets[&self.old].shell(&format!("nft 'table ip cut {{ {chain}; }}'"));
    }

    fn cut_off(&self) {
        self.drop_packets("prerouting", "iifname eth0");
        self.drop_packets("postrouting", "oifname eth0");
    }

    fn reconnect(&self) {
        self.site.targets[&self.old].shell("nft delete table ip cut");
    }

    fn state_of_old(&self) -> Option<String> {
        let target = self.site.try_get(&format!("/v1/targets/{}", self.old))?;
        target["state"].as_str().map(str::to_owned)
    }

    #[track_caller]
    fn wait_until_old_is(&self, state: &str) {
        self.site.wait_until(&format!("the old target is {state}"), |_| {
            self.state_of_old().as_deref() == Some(state)
        });
    }

    fn move_database(&self) {
        self.swell(&format!("data reset shop+db --to {} --yes", self.new));
    }

    /// Waits until `web` on `target` gets a request, and stores its row.
    #[track_caller]
    fn wait_until_stores_rows(&self, target: &str) {
        self.site.wait_until(&format!("{target} stores rows"), |client| {
            ask(client.gateway, HOST, "/add/0").is_ok_and(|answer| answer == (200, target.into()))
        });
    }

    fn start_users(&self) -> Traffic {
        let gateway = self.site.gateway;
        let confirmed = Arc::clone(&self.confirmed);
        let next = AtomicU64::new(1);
        Traffic::repeat(Duration::from_millis(20), move || {
            let row = next.fetch_add(1, Ordering::Relaxed).to_string();
            let answer = ask(gateway, HOST, &format!("/add/{row}"));
            if matches!(answer, Ok((200, _))) {
                confirmed.lock().unwrap().push(row);
            }
            answer
        })
    }

    /// The rows in the database that `web` reaches now.
    fn rows(&self) -> Vec<String> {
        let mut rows = Vec::new();
        self.site.wait_until("the rows can be read", |client| {
            let Ok((200, page)) = ask(client.gateway, HOST, "/rows") else { return false };
            rows = page.split(' ').map(str::to_owned).collect();
            true
        });
        rows
    }

    /// Lets the users store 100 more rows, and then looks for all of theirs in the new database.
    #[track_caller]
    fn assert_no_row_is_lost(&self) {
        let count = || self.confirmed.lock().unwrap().len();
        let before = count();
        self.site.wait_until("users store more rows", |_| count() >= before + 100);

        let confirmed = self.confirmed.lock().unwrap().clone();
        let stored = self.site.ok(&[
            "run",
            "shop+db",
            "--",
            "psql",
            "-h",
            "db",
            "-U",
            "postgres",
            "-Atc",
            "table rows",
        ]);
        let is_lost = |row: &&String| !stored.lines().any(|line| line == *row);
        let lost = confirmed.iter().filter(is_lost).count();
        println!("{lost} of {} confirmed rows are lost", confirmed.len());
        assert_eq!(lost, 0);
    }

    /// Asserts that the old target comes to serve and work with the new database.
    #[track_caller]
    fn assert_old_target_recovers(&self) {
        self.wait_until_stores_rows(&self.old);
        let of_worker = format!("worker-on-{}", self.old);
        self.site
            .wait_until("its worker uses the new database", |_| self.rows().contains(&of_worker));
        assert_eq!(self.workers(), 2);
        self.assert_no_row_is_lost();

        let status = self.swell("status");
        assert!(status.contains(&format!("has an old copy on {}", self.old)), "{status}");
        assert!(status.contains("may have been written to between"), "{status}");
    }

    fn workers(&self) -> usize {
        self.site.processes(&[&format!("rows.py work {}", self.site.folder.path().display())]).len()
    }
}

#[test]
fn removed_target_stays_out_and_no_confirmed_row_is_lost_when_it_returns() {
    let shop = Shop::start();
    let old = &shop.old;
    shop.cut_off();
    shop.swell(&format!("fleet cordon {old} --why dead"));
    shop.wait_until_old_is("disconnected");
    let removal = shop.swell(&format!("fleet rm {old} --yes"));
    shop.move_database();
    shop.wait_until_stores_rows(shop.new);

    let users = shop.start_users();
    shop.reconnect();
    shop.site.wait_until("the old target has reached the server", |_| {
        let log = shop.site.servers.log(old.as_str());
        log.contains(&format!("`swell fleet admit {old}`")) || shop.state_of_old().is_some()
    });
    shop.assert_no_row_is_lost();
    assert!(removal.contains(&format!("{old} has the only copy")), "{removal}");
    assert_eq!(shop.state_of_old(), None);
    shop.site.wait_until("its worker has stopped", |_| shop.workers() == 1);

    shop.swell(&format!("fleet admit {old}"));
    shop.assert_old_target_recovers();
    users.stop();
}

mod full {
    use super::*;

    #[test]
    fn no_confirmed_row_is_lost_when_a_target_returns_that_was_never_removed() {
        let shop = Shop::start();
        shop.cut_off();
        shop.wait_until_old_is("disconnected");
        shop.wait_until_old_is("lost");
        shop.move_database();
        shop.wait_until_stores_rows(shop.new);

        let users = shop.start_users();
        shop.reconnect();
        shop.assert_old_target_recovers();
        users.stop();
    }

    #[test]
    fn no_confirmed_row_is_lost_when_a_target_is_admitted_before_it_returns() {
        let shop = Shop::start();
        shop.cut_off();
        shop.swell(&format!("fleet cordon {} --why dead", shop.old));
        shop.wait_until_old_is("disconnected");
        shop.swell(&format!("fleet rm {} --yes", shop.old));
        shop.move_database();
        shop.swell(&format!("fleet admit {}", shop.old));
        shop.wait_until_stores_rows(shop.new);

        let users = shop.start_users();
        shop.site.reboot(&shop.old);
        shop.assert_old_target_recovers();
        users.stop();
    }

    #[test]
    fn open_connections_to_a_target_that_lost_only_the_servers_end_with_the_move() {
        let shop = Shop::start();
        // This spares the instances, whose packets are forwarded.
        shop.drop_packets("output", &format!("ip daddr {ROUTER}"));
        shop.wait_until_old_is("disconnected");
        shop.wait_until_old_is("lost");
        shop.wait_until_stores_rows(shop.new);
        shop.move_database();

        let users = shop.start_users();
        shop.assert_no_row_is_lost();
        shop.reconnect();
        shop.assert_old_target_recovers();
        users.stop();
    }
}
