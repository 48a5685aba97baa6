//! The routes that gateways receive, and the traffic that they report.

pub mod measurement;
pub mod messages;
pub mod recording;
pub mod table;
pub mod traffic;
pub mod update;
