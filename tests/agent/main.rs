//! The agent from outside: real instances under real shims, with a server that is made up. Needs
//! root, and says so where it is not.

#![allow(clippy::unwrap_used, missing_docs)]

mod confinement;
mod converge;
mod crashes;
#[path = "../system/ports.rs"]
mod ports;
mod rules;
mod sessions;
mod support;
mod switches;
