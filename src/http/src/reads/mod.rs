//! Reading state for handlers: consistency, pagination, the archive, and cached answers.

pub mod archive;
pub mod consistency;
pub mod memo;
pub mod page;
pub mod summaries;
pub mod waits;
