//! OCI images as bytes: from a file or a registry into the content store, and from there onto a
//! disk. Knows nothing of mounts or state.
//!
//! - `import`, `registry`: the two ways in; `documents`: manifests and configurations, which both
//!   read
//! - `layer`: checks and unpacks one layer; `entries`: reads a tar that anybody may have made

mod documents;
mod entries;
mod error;
mod import;
mod layer;
mod registry;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::{
    error::ImageError,
    import::import,
    layer::LayerPlan,
    registry::{RegistrySettings, pull},
};
