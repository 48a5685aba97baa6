//! The running gateway: its listeners, threads, client connections and admin endpoints. It hands
//! each user's request to `proxy`.

mod activity;
mod admin;
pub mod error;
mod front;
pub mod gateway;
mod internal;
mod listen;
mod streams;
mod workers;
