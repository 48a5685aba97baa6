//! The running gateway: its listeners, threads, client connections and admin endpoints. It hands
//! each user's request to `proxy`.

pub mod activity;
pub mod admin;
pub mod front;
pub mod listen;
pub mod workers;
