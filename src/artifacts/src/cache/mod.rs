//! The bytes of a build's cache. `snapshot` makes one stream of some paths, and `objects` cuts that
//! into chunks for the content store.

pub mod objects;
pub mod snapshot;
