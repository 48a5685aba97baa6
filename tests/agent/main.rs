//! Black-box tests of the agent: real instances under real shims, with a fake server. The tests
//! need root.

#![allow(clippy::unwrap_used, missing_docs)]

mod confinement;
mod converge;
mod crashes;
mod placement;
#[path = "../system/ports.rs"]
mod ports;
mod rules;
mod sessions;
mod support;
mod switches;
