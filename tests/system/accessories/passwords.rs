//! Changes PostgreSQL's password under traffic, by hand and with one command, and then rolls back.

use std::fs;

use super::{create_shop, deploy, swell};
use crate::{
    client::Client,
    site::Site,
    test_images,
    traffic::{Traffic, ask},
};

const HOST: &str = "web.shop.production";

/// The probe does not use the database, so a wrong password looks healthy.
const FILE: &str = "
[service.web]
command = ['/usr/bin/python3', 'login.py']
ports.http = 8000
health = { http = '/alive', interval = '200ms', timeout = '5s', min_healthy = '0s' }
stop.drain = '0s'
secrets.DATABASE_URL = 'database_url'

[accessory.db]
image = 'postgres'
ports.sql = 5432
data.pg = '/var/lib/postgresql/data'
env = { PGUSER = 'postgres', POSTGRES_HOST_AUTH_METHOD = 'password' }
secrets = { POSTGRES_PASSWORD = 'db_password', PGPASSWORD = 'db_password' }
health = { interval = '200ms', timeout = '5s', min_healthy = '0s' }

[deploy.production]
waves = ['100%']
bake = '0s'
";

/// Runs `swell secret COMMAND` for the password, and for the URL that contains it.
fn store(client: &Client, command: &str, password: &str) {
    let url = format!("postgresql://postgres:{password}@db:5432/postgres");
    for (name, value) in [("db_password", password), ("database_url", &url)] {
        fs::write(client.folder.path().join("value"), value).unwrap();
        swell(client, &format!("secret {command} shop/{name} --file value"));
    }
}

fn deploy_version(client: &Client, version: u8) {
    deploy(client, version, &format!("{FILE}\n[service.web.env]\nVERSION = '{version}'\n"));
}

/// Rolls back under traffic, until users have had the older `version` for a while.
fn roll_back_to(client: &Client, version: &str) {
    client.wait_until("the application logs in", |client| {
        ask(client.gateway, HOST, "/").is_ok_and(|(status, _)| status == 200)
    });
    let traffic = Traffic::start(client.gateway, HOST, 2);
    swell(client, "rollback shop");
    client.wait_until("users have the older release", |_| {
        let met = traffic.so_far();
        !met.failures.is_empty() || met.pages.get(version).is_some_and(|count| *count >= 20)
    });
    assert_eq!(traffic.stop().failures, [""; 0]);
}

#[test]
fn rollback_after_a_change_of_password_fails_no_request() {
    let site = Site::start(1);
    test_images::import(&site, "postgres");
    create_shop(&site);
    let out = site.folder.path().join("out");
    fs::create_dir_all(&out).unwrap();
    fs::write(out.join("login.py"), include_str!("login.py")).unwrap();
    store(&site, "set", "first-password");
    (1..=3).for_each(|version| deploy_version(&site, version));

    let alter = "alter role postgres password 'second-password'";
    site.ok(&["run", "shop+db", "--", "psql", "-h", "db", "-c", alter]);
    store(&site, "rotate", "second-password");
    swell(&site, "accessory apply shop+db");
    roll_back_to(&site, "2");

    swell(&site, "data rotate-password shop+db");
    let password = site.ok(&["secret", "reveal", "shop/db_password"]);
    assert_ne!(password.trim(), "second-password");
    swell(&site, "secret revoke shop/db_password 2");
    roll_back_to(&site, "1");
    assert!(!swell(&site, "events --json").contains(password.trim()));
}
