//! The name, layers and configuration of an OCI image.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use serde::{Deserialize, Serialize};

use crate::{digest::Digest, ids::IdError, units::Millis};

/// Maximum number of layers in an image, the same as in Docker. The mount options for all layers
/// must fit in one memory page.
pub const LAYERS_MAX: usize = 127;

/// Maximum combined size of an image's environment and command, in bytes.
pub const ENV_BYTES_MAX: usize = 16 << 10;

/// The longest name of an image, in bytes.
pub const IMAGE_NAME_BYTES_MAX: usize = 255;

/// The name of an image, such as `debian:13`, or its digest. Names are compared literally; no
/// default registry or tag is added.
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

/// A tar archive in the content store that holds changes to the layers below it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// Digest of the stored bytes, which may be compressed.
    pub digest: Digest,
    /// Number of stored bytes.
    pub size: u64,
    /// Digest of the uncompressed tar archive.
    pub diff_id: Digest,
    /// Digest of the manifest that lists the layer's pieces. The manifest lets targets fetch the
    /// layer like an artifact.
    pub manifest: Digest,
    /// Upper bound on the disk space that the layer's files take, in bytes.
    pub unpacked_size: u64,
}

/// Everything that a runner or an agent needs to run a process in an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// Digest of the image's configuration, which is the OCI image id. It covers all layers,
    /// regardless of how they are compressed or transported.
    pub digest: Digest,
    /// The CPU architecture, as [`architecture`] names it.
    pub architecture: String,
    pub env: BTreeMap<String, String>,
    /// Layers from the bottom up.
    pub layers: Vec<Layer>,
    /// The image's entry point, followed by its default arguments.
    pub command: Vec<String>,
    /// The working directory of `command`. Empty means `/`.
    pub folder: String,
    /// The user that the image is meant to run as, written `USER` or `USER:GROUP` with names or
    /// numbers. Empty means root.
    pub user: String,
    /// The ports that the image declares as exposed.
    pub ports: BTreeSet<u16>,
    /// The signal that asks the program to exit, such as `SIGQUIT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// The directories in which the image expects its files to be kept.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_check: Option<Box<HealthCheck>>,
    /// The fields of the image's configuration that are set, and have no effect on an instance.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ignored: BTreeSet<String>,
}

/// The command with which an image checks its entry point's health.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    pub command: Vec<String>,
    pub timeout: Millis,
}

impl Image {
    /// The OCI chain ids, from the bottom layer up. Each identifies a layer together with all
    /// layers below it.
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

/// The OCI name of the CPU architecture that Rust calls `name`.
pub fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
