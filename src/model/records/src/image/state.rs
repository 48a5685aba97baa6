//! The records of imported images, and the commands that change them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    ids::TeamName,
    image::{Image, ImageName},
    units::Timestamp,
};

use crate::tables::{Key, ReadTables, Record, Table, TablesError, key};

/// The only file in the artifact of a pipeline that has nothing but images.
pub const IMAGES_ONLY_FILE: &str = ".swell-images-only";

/// An image stored in the cluster. The image is kept when its last name moves to another image,
/// because pipeline files may refer to it by digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredImage {
    pub image: Image,
    pub names: BTreeSet<ImageName>,
    /// The teams that imported the image, and may use it. None if all teams may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub teams: Option<BTreeSet<TeamName>>,
    /// The private repositories that the image came from, as `HOST/PATH`. A team may also use the
    /// image for as long as its sources contain one of them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub sources: BTreeSet<String>,
    /// The team for whose pipeline servers pulled the image. None if a person asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pulled_for: Option<TeamName>,
    /// Time of the image's last import.
    pub imported_at: Timestamp,
}

impl Record for StoredImage {
    const TABLE: Table = Table::Images;

    fn key(&self) -> Key {
        key(self.image.digest.hex().as_str())
    }
}

/// The image that a name currently refers to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageByName {
    pub name: ImageName,
    pub digest: Digest,
    /// The team that has the name. None if administrators provide it to all teams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<TeamName>,
    /// Whether the name is only for teams whose sources contain it, like the registry that the
    /// image was pulled from.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restricted: bool,
}

impl Record for ImageByName {
    const TABLE: Table = Table::ImagesByName;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}

/// Actions on images.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ImageAction {
    /// Records an image whose layers are already stored, and points `name` to it. Emits
    /// `image.imported`. Rejected if the name is `host` or a digest.
    Import { name: ImageName, image: Box<Image> },
    /// Removes a name, and also the image if that was its last name. Given a digest, removes the
    /// image with all of its names. Emits `image.removed`.
    Remove { name: ImageName },
}

/// Reads the record of the image with this name or digest.
pub fn find_stored<T: ReadTables>(
    tables: &T,
    name: &str,
) -> Result<Option<StoredImage>, TablesError> {
    let digest = match name.parse::<Digest>() {
        Ok(digest) => Some(digest),
        Err(_) => tables.get::<ImageByName>(&key(name))?.map(|named| named.digest),
    };
    match digest {
        Some(digest) => tables.get(&key(digest.hex().as_str())),
        None => Ok(None),
    }
}

/// Reads the image with this name or digest.
pub fn find<T: ReadTables>(tables: &T, name: &str) -> Result<Option<Image>, TablesError> {
    Ok(find_stored(tables, name)?.map(|stored| stored.image))
}

#[cfg(test)]
mod tests {
    use swell_values::image::{Layer, architecture};

    use super::*;

    #[test]
    fn image_name_is_bounded_begins_with_a_letter_or_digit_and_has_only_the_characters_of_a_reference()
     {
        for good in
            ["debian:13", "registry.example:5000/my_team/base-image@sha256:0a", &"x".repeat(255)]
        {
            assert!(good.parse::<ImageName>().is_ok(), "{good}");
        }
        for bad in ["", "-x", "../x", "a b", "a,b", &"x".repeat(256)] {
            assert!(bad.parse::<ImageName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn chain_id_covers_its_layer_and_all_below_it() {
        let [base, middle, top] = [1, 2, 3].map(|byte| Digest([byte; 32]));
        let layers =
            [base, middle, top].map(|diff_id| Layer { diff_id, ..Layer::default() }).to_vec();
        let chain =
            |below: Digest, layer: Digest| Digest::of(format!("{below} {layer}").as_bytes());
        let ids = Image { layers, ..Image::default() }.chain_ids();
        assert_eq!(ids, [base, chain(base, middle), chain(chain(base, middle), top)]);
    }

    #[test]
    fn architecture_has_the_name_that_images_use() {
        assert_eq!(
            ["x86_64", "aarch64", "riscv64"].map(architecture),
            ["amd64", "arm64", "riscv64"]
        );
    }
}
