//! What servers and agents exchange about tasks.

pub mod messages;
