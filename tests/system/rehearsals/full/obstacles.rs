//! What a clone cannot reach, and what becomes of a deploy whose clone proves nothing.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
};

use crate::{
    data::{
        bank::{Bank, POSTGRES, SQLITE},
        full::disk,
    },
    network::Machine,
    rehearsals::{
        assert_none_failed, assert_plan, migrating, newest_rollout, start_reader,
        wait_until_no_clone_is_left,
    },
    site::Site,
};

/// A machine in the test's own namespaces, whose address a private service may connect to.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 80);

/// A stand-in for an outside service.
fn listen(machine: &Machine, port: u16) -> TcpListener {
    let listener = machine.run(|| TcpListener::bind((OUTSIDE, port))).unwrap();
    listener.set_nonblocking(true).unwrap();
    listener
}

/// Deploys `file`, and asserts that it was not rehearsed for this `reason`.
#[track_caller]
fn assert_goes_on(bank: &Bank, file: &str, reason: &str) {
    bank.push(file);
    let said = bank.swell("deploy shop --env production");
    assert!(said.contains(&format!("not rehearsed, because {reason}")), "{said}");
    assert_plan(&bank.site, "deployed", "usual");
    wait_until_no_clone_is_left(&bank.site);
}

#[test]
fn release_reaches_no_mail_no_payment_no_queue_and_no_real_row_from_a_clone() {
    let bank = Bank::open(Site::start(1), POSTGRES);
    let outside = Machine::at(OUTSIDE);
    let services = [25, 443, 6379].map(|port| listen(&outside, port));
    let were_called = || services.each_ref().map(|service| service.accept().is_ok());
    bank.teller.get("sql/create table calls (id int)");
    let database = bank.teller.get("address/db");
    let user = start_reader(&bank.site, "front");

    let calls = format!("{OUTSIDE}:25 {OUTSIDE}:443 {OUTSIDE}:6379 {database}:5432 db:5432");
    let file = migrating(POSTGRES, "select 1", "create table notes (id int)");
    bank.push(&format!("env.CALLS = '{calls}'\n{file}"));
    let said = bank.swell("deploy shop --env production --rehearse-only");
    assert!(said.contains("both releases then answered"), "{said}");
    assert_eq!(were_called(), [false; 3]);
    assert_eq!(bank.teller.get("sql/select count(*) from calls"), "0");
    assert_eq!(bank.teller.get("sql/select to_regclass('notes')"), "");
    assert_none_failed(user);

    // The same release reaches all of them once it is deployed.
    bank.swell("deploy shop --env production --skip-rehearsal --why control");
    bank.teller.get("front");
    assert_eq!(were_called(), [true; 3]);
    assert_eq!(bank.teller.get("sql/select count(*) from calls"), "2");
}

#[test]
fn deploy_goes_on_without_disk_or_network_or_its_database_and_says_so() {
    let bank = Bank::open(disk::site_on("xfs"), SQLITE);
    let outside = Machine::at(OUTSIDE);
    let _service = listen(&outside, 443);
    let user = start_reader(&bank.site, "front");
    let adding = |table| migrating(SQLITE, "select 1", &format!("create table {table} (id int)"));

    let first = format!("env.FIRST = 'socket.create_connection((\"{OUTSIDE}\", 443))'\n");
    let reason = "the migration failed after it had tried to reach something outside";
    assert_goes_on(&bank, &(adding("one") + &first), reason);

    let filler = disk::fill(&Bank::disk_of(&bank.site, "web-1"), 200 << 20);
    assert_goes_on(&bank, &adding("two"), "web-1 has too little disk space");
    fs::remove_file(filler).unwrap();
    assert_none_failed(user);

    // Only the uploads are kept here.
    let elsewhere = "env.DATABASE_URL = 'postgres://db.example.com/shop'\n";
    let task = "[task.migrate]\ncommand = ['/usr/bin/true']\n";
    bank.deploy(elsewhere);
    assert_goes_on(&bank, &format!("{elsewhere}{task}"), "the database is not kept");
}

#[test]
fn clone_that_eats_memory_dies_alone_and_one_that_hangs_delays_no_rollback() {
    let mut site = Site::start(0);
    site.add_target("[policy]\nclone_memory_max = '200MiB'");
    let bank = Bank::open(site, SQLITE);
    let user = start_reader(&bank.site, "front");
    let file = migrating(SQLITE, "select 1", "create table notes (id int)");

    let greedy = format!("{file}env.FIRST = 'rows = b\"x\" * (400 << 20)'\n");
    assert_goes_on(&bank, &greedy, "web-1 has too little memory");

    bank.push(&format!("{file}env.FIRST = 'threading.Event().wait()'\n"));
    bank.swell("deploy shop --env production --detach");
    bank.site.wait_until("the clone runs", |client| {
        newest_rollout(client)["rehearsal"]["state"] == "running"
            && !client.processes(&["bank.py", "migrate"]).is_empty()
    });
    bank.swell("rollback shop --env production");
    assert_eq!(newest_rollout(&bank.site)["state"], "deployed");
    wait_until_no_clone_is_left(&bank.site);
    assert_none_failed(user);
}
