//! OCI images in which builds and services run: their records, their names and the commands on
//! them. Knows nothing of archives or registries.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use serde::{Deserialize, Serialize};

use crate::{
    digest::Digest,
    ids::IdError,
    tables::{Key, ReadTables, Record, Table, TablesError, key},
    units::Timestamp,
};

/// The most layers of an image, as with Docker: the options of their mount must fit a page.
pub const LAYERS_MAX: usize = 127;

/// The most bytes of an image's environment and command together.
pub const ENV_BYTES_MAX: usize = 16 << 10;

/// The only file in the artifact of a pipeline that has nothing but images.
pub const IMAGES_ONLY_FILE: &str = ".swell-images-only";

/// The longest name of an image, in bytes.
pub const IMAGE_NAME_BYTES_MAX: usize = 255;

/// Name of an image, such as `debian:13`, or its digest. Compared as it is written: no registry or
/// tag is implied.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ImageName(String);

impl ImageName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ImageName {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let is_name = text.len() <= IMAGE_NAME_BYTES_MAX
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "._:/@-".contains(c));
        let expected = "an image's name, such as `debian:13`";
        if is_name {
            Ok(Self(text.to_owned()))
        } else {
            Err(IdError { text: text.to_owned(), expected })
        }
    }
}

impl TryFrom<String> for ImageName {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A tar in the content store with changes to the layers below it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// Digest of the stored bytes, which may be compressed.
    pub digest: Digest,
    /// Number of stored bytes.
    pub size: u64,
    /// Digest of the tar itself.
    pub diff_id: Digest,
    /// Digest of the list of its pieces, by which it reaches targets as an artifact does.
    pub manifest: Digest,
    /// The most disk space that its files take, in bytes.
    pub unpacked_size: u64,
}

/// All that a runner or an agent needs to run in an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// Digest of its configuration, OCI's image id. It covers all layers, however they are
    /// compressed or transported.
    pub digest: Digest,
    /// Kind of CPU, as [`architecture`] names it.
    pub architecture: String,
    pub env: BTreeMap<String, String>,
    /// Layers from the bottom up.
    pub layers: Vec<Layer>,
    /// Its entry point, followed by its default arguments.
    pub command: Vec<String>,
    /// The working directory of that command. Empty for `/`.
    pub folder: String,
    /// The user that it was made for, as `USER` or `USER:GROUP`, by names or numbers. Empty for
    /// root.
    pub user: String,
    /// The ports that it says it listens on.
    pub ports: BTreeSet<u16>,
}

impl Image {
    /// OCI's chain ids, from the bottom up: each names a layer together with those below it.
    pub fn chain_ids(&self) -> Vec<Digest> {
        let mut ids: Vec<Digest> = Vec::new();
        for Layer { diff_id, .. } in &self.layers {
            ids.push(
                ids.last()
                    .map_or(*diff_id, |below| Digest::of(format!("{below} {diff_id}").as_bytes())),
            );
        }
        ids
    }
}

/// OCI's name for the kind of CPU that Rust calls `name`.
pub fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// An image of the cluster. It stays when its last name moves to another one, since pipeline files
/// may have its digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredImage {
    pub image: Image,
    pub names: BTreeSet<ImageName>,
    /// Time of its last import.
    pub imported_at: Timestamp,
}

impl Record for StoredImage {
    const TABLE: Table = Table::Images;

    fn key(&self) -> Key {
        key(self.image.digest.hex().as_str())
    }
}

/// The image that a name stands for now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageByName {
    pub name: ImageName,
    pub digest: Digest,
}

impl Record for ImageByName {
    const TABLE: Table = Table::ImagesByName;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}

/// Actions on images, proposed by administrators.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ImageAction {
    /// Records an image whose layers are stored, and moves `name` to it: `image.imported`. Rejected
    /// for `host` or a digest as its name.
    Import { name: ImageName, image: Box<Image> },
    /// Removes a name, and the image with its last one; or, by digest, an image with all its names:
    /// `image.removed`.
    Remove { name: ImageName },
}

/// Reads the record of the image with this name or digest.
///
/// # Errors
/// When state cannot be read.
pub fn find_stored<T: ReadTables>(
    tables: &T,
    name: &str,
) -> Result<Option<StoredImage>, TablesError> {
    let digest = match name.parse::<Digest>() {
        Ok(digest) => Some(digest),
        Err(_) => tables.get::<ImageByName>(&key(name))?.map(|named| named.digest),
    };
    digest.map_or(Ok(None), |digest| tables.get(&key(digest.hex().as_str())))
}

/// Reads the image with this name or digest.
///
/// # Errors
/// When state cannot be read.
pub fn find<T: ReadTables>(tables: &T, name: &str) -> Result<Option<Image>, TablesError> {
    Ok(find_stored(tables, name)?.map(|stored| stored.image))
}

#[cfg(test)]
mod tests {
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
