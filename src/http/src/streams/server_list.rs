//! The addresses of the cluster's servers, which sessions pass on to machines.

use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use swell_raft::Node;
use swell_records::server::Servers;

/// Time for which the list is cached, so that one read of state serves all sessions.
const READ_EVERY: Duration = Duration::from_millis(100);

/// The list as this server last read it.
pub struct ServerList {
    node: Node,
    last: Mutex<(Option<Instant>, Bytes)>,
}

impl ServerList {
    /// A list that is read when it is first asked for.
    pub fn new(node: Node) -> Self {
        Self { node, last: Mutex::default() }
    }

    /// Returns the addresses, one per line, if they differ from `sent`, and stores them in `sent`.
    pub fn news(&self, sent: &mut Bytes) -> Option<Bytes> {
        let mut last = self.last.lock();
        let (read_at, list) = &mut *last;
        if read_at.is_none_or(|at| at.elapsed() >= READ_EVERY)
            && let Ok(servers) = Servers::load(&self.node.view())
        {
            *read_at = Some(Instant::now());
            *list = servers.api_addresses().join("\n").into();
        }
        (list != sent).then(|| {
            *sent = list.clone();
            list.clone()
        })
    }
}
