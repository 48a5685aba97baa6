//! The users of the demonstration. They keep requesting a page through the gateway, and record the
//! failures.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use super::cluster::ask;

/// The answers and failures that the users have seen.
#[derive(Debug, Default, Clone)]
pub struct Met {
    /// The number of pages served by each version. The version is the text before ` from `.
    pub pages: BTreeMap<String, u64>,
    /// A description of each failed request.
    pub failures: Vec<String>,
}

impl Met {
    /// How many requests there were.
    pub fn requests(&self) -> u64 {
        self.pages.values().sum::<u64>() + self.failures.len() as u64
    }
}

/// Users who send requests until they are stopped.
pub struct Traffic {
    met: Arc<Mutex<Met>>,
    stop: Arc<AtomicBool>,
    users: Vec<JoinHandle<()>>,
}

impl Traffic {
    /// Starts this many `users`, who request pages of `host` from `gateway`. The first user
    /// requests `/checkout`, and the others `/`.
    pub fn start(gateway: SocketAddr, host: &'static str, users: usize) -> Self {
        let met = Arc::new(Mutex::new(Met::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let users = (0..users).map(|user| {
            let path = if user == 0 { "/checkout" } else { "/" };
            let met = Arc::clone(&met);
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let asked = ask(gateway, host, path, "");
                    let mut met = met.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
                    match asked {
                        Ok((200, page)) => *met.pages.entry(version(&page)).or_default() += 1,
                        Ok((status, page)) => {
                            met.failures.push(format!("{status} {}", page.trim()))
                        }
                        Err(error) => met.failures.push(error.to_string()),
                    }
                    drop(met);
                    std::thread::sleep(Duration::from_millis(20));
                }
            })
        });
        Self { users: users.collect(), met, stop }
    }

    /// The results of all requests so far.
    pub fn so_far(&self) -> Met {
        self.met.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone()
    }

    /// Stops the users and returns their results.
    pub fn stop(self) -> Met {
        self.stop.store(true, Ordering::Relaxed);
        for user in self.users {
            // If a user's thread panicked, its results up to then still count.
            user.join().ok();
        }
        self.met.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone()
    }
}

/// Extracts the version from a page. `hello 2 from vm/17387` gives `hello 2`, whichever instance
/// served it.
fn version(page: &str) -> String {
    let line = page.lines().next().unwrap_or_default();
    line.split(" from ").next().unwrap_or(line).to_owned()
}
