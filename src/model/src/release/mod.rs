//! Artifacts and releases, and how long they are retained.

pub(crate) mod apply;
pub mod default;
pub mod retention;
mod state;
pub(crate) mod store;
pub(crate) mod uses;

pub use self::state::{Artifact, ArtifactByPipeline, REF_MOVED, Release, release_key};
pub(crate) use self::state::{delete_artifact, put_artifact};
pub use self::uses::{ArtifactExpiry, ArtifactUse, ReleaseUse, Uses};
