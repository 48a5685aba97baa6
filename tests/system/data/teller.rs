//! The users of the bank in `bank.py`, who remember which transfers it has confirmed.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use crate::{
    install::host::wait_until,
    teardown,
    traffic::{Traffic, ask},
};

/// How long the bank may fail a request that is repeated.
const ANSWERS_WITHIN: Duration = Duration::from_secs(120);

/// The numbers of some transfers.
pub type Transfers = BTreeSet<u64>;

/// Sends requests to the bank. Clones share their notes.
#[derive(Clone)]
pub struct Teller {
    pub gateway: SocketAddr,
    host: &'static str,
    notes: Arc<Mutex<Notes>>,
}

#[derive(Default)]
struct Notes {
    last_number: u64,
    confirmed: Transfers,
    longest_wait: Duration,
}

impl Teller {
    pub fn new(gateway: SocketAddr, host: &'static str) -> Self {
        Self { gateway, host, notes: Arc::default() }
    }

    fn try_get(&self, page: &str) -> Result<String, String> {
        match ask(self.gateway, self.host, &format!("/{}", page.replace(' ', "%20"))) {
            Ok((200, body)) => Ok(body),
            failed => Err(format!("{page}: {failed:?}")),
        }
    }

    /// Requests `page` until that succeeds.
    #[track_caller]
    pub fn get(&self, page: &str) -> String {
        let began = Instant::now();
        loop {
            match self.try_get(page) {
                Ok(body) => return body,
                Err(why) => assert!(began.elapsed() < ANSWERS_WITHIN, "{why}"),
            }
            teardown::fail_if_terminated(page);
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// Tries one transfer.
    pub fn transfer(&self) -> Result<(), String> {
        let number = {
            let mut notes = self.notes.lock().unwrap();
            notes.last_number += 1;
            notes.last_number
        };
        let began = Instant::now();
        self.try_get(&format!("transfer/{number}"))?;

        let mut notes = self.notes.lock().unwrap();
        notes.confirmed.insert(number);
        notes.longest_wait = notes.longest_wait.max(began.elapsed());
        Ok(())
    }

    /// Makes some transfers, and returns all that the bank then has.
    #[track_caller]
    pub fn transfer_some(&self) -> Transfers {
        self.books();
        for _ in 0..5 {
            self.transfer().unwrap();
        }
        self.books()
    }

    /// Keeps making transfers, one after the other.
    pub fn start_users(&self) -> Traffic {
        // This replaces the bank's connection, if its database has restarted.
        self.books();
        let teller = self.clone();
        Traffic::repeat(Duration::from_millis(20), move || teller.transfer())
    }

    /// Waits until the users have got `count` more confirmations.
    #[track_caller]
    pub fn wait_for_transfers(&self, count: usize) {
        let goal = self.confirmed().len() + count;
        wait_until("the bank confirms transfers", || self.confirmed().len() >= goal);
    }

    pub fn confirmed(&self) -> Transfers {
        self.notes.lock().unwrap().confirmed.clone()
    }

    /// The longest time that a confirmation has taken.
    pub fn longest_wait(&self) -> Duration {
        self.notes.lock().unwrap().longest_wait
    }

    /// The transfers in the database, or what is wrong with its sums.
    #[track_caller]
    pub fn audit(&self) -> Result<Transfers, String> {
        let page = self.get("audit");
        page.split_whitespace().map(str::parse).collect::<Result<_, _>>().map_err(|_| page.clone())
    }

    /// The transfers in the database, whose sums must be right.
    #[track_caller]
    pub fn books(&self) -> Transfers {
        self.audit().unwrap()
    }

    #[track_caller]
    pub fn assert_has(&self, transfers: &Transfers) {
        assert_eq!(transfers - &self.books(), Transfers::new(), "these transfers are lost");
    }

    #[track_caller]
    pub fn assert_none_is_lost(&self) {
        self.assert_has(&self.confirmed());
    }

    /// Gives up the transfers that a restore has taken back.
    pub fn accept_restore(&self) {
        let books = self.books();
        self.notes.lock().unwrap().confirmed = books;
    }
}

/// Stops `users`, and asserts that all of their requests have succeeded.
#[track_caller]
pub fn assert_none_failed(users: Traffic) {
    let met = users.stop();
    assert!(met.requests() > 0);
    assert_eq!(met.failures, Vec::<String>::new());
}
