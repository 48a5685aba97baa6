//! The storage format of build caches. `snapshot` turns a set of paths into one stream, and
//! `objects` cuts that stream into chunks for the content store.

pub mod objects;
pub mod snapshot;
