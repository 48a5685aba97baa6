//! Actors that archive and delete what is no longer needed.

pub mod archiver;
pub mod cleanup;
pub mod retention;
pub mod sweep;
pub mod water_marks;
