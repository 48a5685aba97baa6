//! Reading state for handlers: consistency, pagination, and cached answers.

pub mod consistency;
pub mod memo;
pub mod page;
pub mod summaries;
pub mod waits;
