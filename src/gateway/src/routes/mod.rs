//! The gateway's copy of the routing table, in memory and on disk. These modules must not know
//! where a table comes from.

pub mod names;
pub mod saving;
pub mod table;
pub mod table_file;
