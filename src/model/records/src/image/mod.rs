//! Imported OCI images.

mod state;

pub use self::state::{IMAGES_ONLY_FILE, ImageAction, ImageByName, StoredImage, find, find_stored};
