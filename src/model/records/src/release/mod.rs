//! Releases and their artifacts.

mod action;
mod state;
mod uses;

pub use self::{
    action::{ArtifactAction, StoredArtifact},
    state::{
        Artifact, ArtifactByPipeline, REF_MOVED, Release, delete_artifact, put_artifact,
        release_key,
    },
    uses::{ArtifactExpiry, ArtifactUse, ReleaseUse},
};
