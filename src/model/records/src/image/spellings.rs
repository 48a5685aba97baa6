//! Finds an image's name however it is spelled. Names are recorded as people wrote them, so that
//! the names of version 0.1.0 keep their meaning.

use swell_values::image::{DEFAULT_REGISTRY, ImageName};

use super::ImageByName;
use crate::tables::{ReadTables, TablesError, key};

/// The spellings under which the image that `name` means is looked for.
fn spellings(name: &ImageName) -> Vec<String> {
    let Some(reference) = name.reference() else { return Vec::new() };
    let familiar = name.familiar().to_string();
    let mut tagged = vec![familiar.clone(), reference.to_string()];
    if reference.registry == DEFAULT_REGISTRY && !familiar.contains('/') {
        tagged.push(format!("library/{familiar}"));
        tagged.push(format!("{DEFAULT_REGISTRY}/{familiar}"));
    }

    let untagged = tagged.iter().filter_map(|spelling| spelling.strip_suffix(":latest"));
    let untagged: Vec<String> = untagged.map(str::to_owned).collect();
    [tagged, untagged].concat()
}

/// `name` itself if [`names_like`] would find it from other spellings, or else its familiar form.
pub fn recordable(name: &ImageName) -> ImageName {
    let is_found = spellings(name).iter().any(|spelling| spelling == name.as_str());
    if is_found { name.clone() } else { name.familiar() }
}

/// Reads the names that mean the same as `name`. The one that is spelled like it comes first.
pub fn names_like<T: ReadTables>(
    tables: &T,
    name: &ImageName,
) -> Result<Vec<ImageByName>, TablesError> {
    let mut found: Vec<ImageByName> = Vec::new();
    for spelling in [name.to_string()].into_iter().chain(spellings(name)) {
        if found.iter().all(|named| named.name.as_str() != spelling) {
            found.extend(tables.get::<ImageByName>(&key(spelling.as_str()))?);
        }
    }
    Ok(found)
}
