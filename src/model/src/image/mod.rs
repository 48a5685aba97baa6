//! OCI images in which builds and services run.
//!
//! - `state`: records, names and actions
//! - `apply`: importing and removing
//! - `pin`: the images of a release

pub(crate) mod apply;
pub(crate) mod pin;
mod state;

pub use state::{
    ENV_BYTES_MAX, IMAGE_NAME_BYTES_MAX, IMAGES_ONLY_FILE, Image, ImageAction, ImageByName,
    ImageName, LAYERS_MAX, Layer, StoredImage, architecture, find, find_stored,
};
