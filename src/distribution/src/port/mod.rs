//! The peer port, with privilege separation. A child process without privileges accepts the
//! connections, and parses TLS and HTTP. The agent gets only typed requests from it, and decides
//! what each key may read.
//!
//! - `supervisor`: the agent's side, which starts the child and answers its requests
//! - `child`, `listener`, `http`: the child's start, its connections and their requests
//! - `channel`: what passes between the two

mod channel;
mod child;
mod http;
mod listener;
mod supervisor;

pub use self::child::{PEER_PORT_COMMAND, run_peer_port};
pub(crate) use self::supervisor::serve;
