//! Pins the images of a release's services. Their layers become artifacts, so that targets fetch
//! them and servers retain them like any other artifact.

use std::sync::Arc;

use swell_pipeline_file::{Oversize, PipelineFile, Service};
use swell_records::{
    build::UnusableImage,
    pipeline::Pipeline,
    rejection::{InvalidValue, Rejection, RuleError},
    release::StoredArtifact,
    repository::CommitId,
    tables::{ReadTables, Tables, TablesError},
};
use swell_values::{
    ids::PipelineName,
    image::{Image, ImageName},
    subject::Subject,
    units::ByteSize,
};

use crate::{
    artifact::release::store::store_artifact,
    authorization::ownership::{image_for, team_of_release},
    context::Context,
};

/// The first image that a service of `file` names and `pipeline` cannot use.
pub(crate) fn missing<'f, T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    file: &'f PipelineFile,
) -> Result<Option<&'f ImageName>, TablesError> {
    for name in file.programs().filter_map(|service| service.image.as_ref()) {
        if image_for(tables, pipeline, name.as_str())?.is_none() {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// The first image whose entry point `file` needs, and which `pipeline` has only without it.
pub(crate) fn without_entry_point<'f, T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    file: &'f PipelineFile,
) -> Result<Option<&'f ImageName>, TablesError> {
    for name in needing_entry_point(file).filter_map(|service| service.image.as_ref()) {
        let image = image_for(tables, pipeline, name.as_str())?;
        if image.is_some_and(|image| image.entry_point().is_none()) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// The services and accessories whose image's entry point gets arguments, from themselves or from
/// one of their tasks.
fn needing_entry_point(file: &PipelineFile) -> impl Iterator<Item = &Service> {
    let of_tasks = file
        .task
        .values()
        .filter(|task| task.command.is_empty() && task.args.is_some())
        .filter_map(|task| file.service_of_task(task))
        .filter_map(|name| file.service.get(name).or(file.accessory.get(name)));
    let own =
        file.programs().filter(|service| service.command.is_empty() && service.args.is_some());
    own.chain(of_tasks)
}

fn check_entry_points(file: &PipelineFile) -> Result<(), RuleError> {
    for service in needing_entry_point(file) {
        if let Some(name) = &service.image
            && service.pinned.as_ref().is_some_and(|image| image.entry_point().is_none())
        {
            return Err(
                InvalidValue::Image(UnusableImage::EntryPointUnknown(name.to_string())).into()
            );
        }
    }
    Ok(())
}

/// Returns `file` with each image name pinned to the image that it currently refers to. A name that
/// also appears in `base` keeps the image pinned there, so that a change of settings does not also
/// bring in a new image. A service without a name gets the built image. Each service also gets
/// its team. Every new release gets its file here, so this is where its size is checked.
pub(crate) fn pin<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    commit: &CommitId,
    file: &PipelineFile,
    base: Option<&PipelineFile>,
) -> Result<PipelineFile, RuleError> {
    pin_keeping(context, pipeline, commit, file, base, base)
}

/// Like [`pin`] without a base, but keeps the uploaded image that is pinned in `file`.
pub(crate) fn pin_upload<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    commit: &CommitId,
    file: &PipelineFile,
) -> Result<PipelineFile, RuleError> {
    for image in file.service.values().filter_map(|service| service.pinned.as_ref()) {
        store_layers(context, pipeline, commit, image)?;
    }
    pin_keeping(context, pipeline, commit, file, None, Some(file))
}

/// Whether [`pin_upload`] would make `pinned` of `file`. Changes nothing.
pub(crate) fn would_pin_as<T: Tables>(
    tables: &T,
    pipeline: &Pipeline,
    file: &PipelineFile,
    pinned: &PipelineFile,
) -> Result<bool, RuleError> {
    let mut file = file.clone();
    super::network::resolve(tables, pipeline, &mut file)?;
    let team = team_of_release(tables, &pipeline.name, None)?;
    let built = file.build.pinned.as_ref().map(|built| built.image.digest);
    file.build.pinned.clone_from(&pinned.build.pinned);

    let services = file.service.values_mut().chain(file.accessory.values_mut());
    for (service, earlier) in services.zip(pinned.programs()) {
        let digest = match (&service.pinned, &service.image) {
            (Some(uploaded), _) => Some(uploaded.digest),
            (None, Some(name)) => {
                image_for(tables, &pipeline.name, name.as_str())?.map(|image| image.digest)
            }
            (None, None) => built,
        };
        if digest != earlier.pinned.as_ref().map(|image| image.digest) {
            return Ok(false);
        }
        service.pinned.clone_from(&earlier.pinned);
        service.team = team.clone();
    }
    Ok(file == *pinned)
}

/// The size of the release that [`pin`] would make of `file`, if that is too large. Changes
/// nothing.
pub(crate) fn oversize<T: Tables>(
    tables: &T,
    pipeline: &Pipeline,
    file: &PipelineFile,
) -> Result<Option<Oversize>, RuleError> {
    Ok(with_images(tables, pipeline, file, None, None)?.0.check_size().err())
}

/// A name that appears in `kept` keeps the image that is pinned there.
fn pin_keeping<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    commit: &CommitId,
    file: &PipelineFile,
    base: Option<&PipelineFile>,
    kept: Option<&PipelineFile>,
) -> Result<PipelineFile, RuleError> {
    let (file, new_images) = with_images(&*context.tables, pipeline, file, base, kept)?;
    if file.build.dockerfile.is_some() && file.build.pinned.is_none() {
        return Err(InvalidValue::ImageNotBuilt.into());
    }
    check_entry_points(&file)?;
    file.check_size().map_err(InvalidValue::TooLarge)?;

    for image in new_images {
        store_layers(context, pipeline, commit, &image)?;
    }
    Ok(file)
}

/// Returns `file` as [`pin_keeping`] pins it, and the images that neither `base` nor `kept` has.
fn with_images<T: Tables>(
    tables: &T,
    pipeline: &Pipeline,
    file: &PipelineFile,
    base: Option<&PipelineFile>,
    kept: Option<&PipelineFile>,
) -> Result<(PipelineFile, Vec<Arc<Image>>), RuleError> {
    let team = team_of_release(tables, &pipeline.name, base)?;
    let mut file = file.clone();
    super::network::resolve(tables, pipeline, &mut file)?;
    let mut new_images = Vec::new();

    if let Some(base) = base {
        file.build.pinned = base.build.pinned.clone();
    } else if let Some(built) = &file.build.pinned {
        new_images.push(Arc::clone(&built.image));
    }
    let built = file.build.pinned.as_ref().map(|built| Arc::clone(&built.image));

    for service in file.service.values_mut().chain(file.accessory.values_mut()) {
        service.team = team.clone();
        let mut earlier = kept.into_iter().flat_map(PipelineFile::programs);
        service.pinned = earlier
            .find(|earlier| earlier.image == service.image)
            .and_then(|earlier| earlier.pinned.clone());

        if service.pinned.is_some() {
            continue;
        }
        let Some(name) = service.image.as_ref() else {
            service.pinned = built.clone();
            continue;
        };
        let image = image_for(tables, &pipeline.name, name.as_str())?
            .ok_or_else(|| Rejection::NotFound(Subject::Image(name.to_string())))?;
        let image = Arc::new(image.for_service());
        new_images.push(Arc::clone(&image));
        service.pinned = Some(image);
    }
    Ok((file, new_images))
}

/// Records the layers of `image` as artifacts.
fn store_layers<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    commit: &CommitId,
    image: &Image,
) -> Result<(), RuleError> {
    for layer in &image.layers {
        let digest = layer.digest;
        let manifest = layer.manifest;
        let size = ByteSize(layer.size);
        let unpacked_size = ByteSize(layer.unpacked_size);
        let stored = StoredArtifact {
            digest,
            size,
            unpacked_size,
            manifest,
            lost_manifest: None,
            provenance: None,
        };
        store_artifact(context, pipeline, commit, &stored)?;
    }
    Ok(())
}
