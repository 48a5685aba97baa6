//! Decides which stored layers a built image may contain, and whether an earlier one is current.
//!
//! A digest is no proof that a runner has the bytes. So a layer that the attempt has not uploaded
//! must be one that its pipeline can read anyway.

use std::collections::BTreeMap;

use swell_pipeline_file::BuiltImage;
use swell_records::{
    rejection::{Rejection, RuleError},
    release::{Artifact, Release},
    tables::{ReadTables, Scan, TablesError, key},
};
use swell_values::{
    digest::Digest,
    ids::PipelineName,
    image::{ImageName, Layer},
    subject::Subject,
};

use crate::authorization::ownership::image_for;

/// Number of a pipeline's newest releases whose layers need no second upload.
const RELEASES_MAX: usize = 64;

/// The verified layers that a build of `pipeline` need not upload, by digest: those of its `bases`,
/// and those of the pipeline's recent images.
///
/// # Errors
/// When the pipeline may not use one of `bases`, or state cannot be read.
pub fn known_layers<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    bases: &BTreeMap<ImageName, Digest>,
) -> Result<BTreeMap<Digest, Layer>, RuleError> {
    let mut layers: Vec<Layer> = Vec::new();
    let newest_first = Scan::prefix(key(pipeline.as_str())).backwards();
    for release in tables.scan::<Release>(&newest_first, RELEASES_MAX)? {
        layers.extend(release.file.built().flat_map(|(_, built)| &built.image.layers));
    }
    for (name, digest) in bases {
        let base = image_for(tables, pipeline, &digest.to_string())?;
        layers.extend(base.ok_or(Rejection::NotFound(Subject::Image(name.to_string())))?.layers);
    }
    Ok(layers.into_iter().map(|layer| (layer.digest, layer)).collect())
}

/// Whether `built` can stand in for a new build of its sources: no name of a base has moved, and no
/// layer has been deleted.
pub(crate) fn is_current<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    built: &BuiltImage,
) -> Result<bool, TablesError> {
    for (name, digest) in &built.bases {
        if image_for(tables, pipeline, name.as_str())?.is_none_or(|base| base.digest != *digest) {
            return Ok(false);
        }
    }
    for layer in &built.image.layers {
        let artifact: Option<Artifact> = tables.get(&key(layer.digest.hex().as_str()))?;
        if artifact.is_none_or(|artifact| artifact.deleted_at.is_some()) {
            return Ok(false);
        }
    }
    Ok(true)
}
