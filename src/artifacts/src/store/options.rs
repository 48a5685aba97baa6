//! The times and water marks of the embedded store.

use swell_model::units::{BasisPoints, Millis};

/// Options of an embedded store. The defaults are meant for production.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EmbeddedOptions {
    /// Time after being put or leased during which an object is not deleted: longer than a build takes from finding it to naming it in state.
    pub lease: Millis,
    /// Time during which a deleted object can be restored.
    pub tombstone: Millis,
    /// Time after which an idle upload is removed.
    pub upload: Millis,
    /// Time that a sender may be silent.
    pub stall: Millis,
    /// Share of the disk in use at which the oldest artifacts are deleted.
    pub low_water: BasisPoints,
    /// Share of the disk in use at which builds wait.
    pub high_water: BasisPoints,
}

impl Default for EmbeddedOptions {
    fn default() -> Self {
        Self {
            lease: Millis::from_secs(3600),
            tombstone: Millis::from_secs(3600),
            upload: Millis::from_secs(24 * 3600),
            stall: Millis::from_secs(60),
            low_water: BasisPoints(8000),
            high_water: BasisPoints(9000),
        }
    }
}
