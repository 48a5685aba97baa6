//! Pins the images of a release's services. Their layers become artifacts, so that targets fetch
//! them and servers retain them like any other artifact.

use std::sync::Arc;

use swell_pipeline_file::{AmbiguousPorts, MAIN_IMAGE, Oversize, PipelineFile, Service};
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
/// bring in a new image. A service without a name gets its built image. Each service also gets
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
    match with_images(tables, pipeline, file, None, Some(file)) {
        Ok((mut would, _)) => {
            // An image that is imported again may have other layers with the same files.
            let digest_of = |service: &Service| service.pinned.as_ref().map(|image| image.digest);
            if !would.programs().map(digest_of).eq(pinned.programs().map(digest_of)) {
                return Ok(false);
            }
            would.set_built(pinned.built());
            let services = would.service.values_mut().chain(would.accessory.values_mut());
            for (service, earlier) in services.zip(pinned.programs()) {
                service.pinned.clone_from(&earlier.pinned);
            }
            Ok(would == *pinned)
        }
        Err(RuleError::Rejected(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// The service of `file` whose image does not tell its port, if there is one.
pub(crate) fn ambiguous_ports<T: Tables>(
    tables: &T,
    pipeline: &Pipeline,
    file: &PipelineFile,
) -> Result<Option<UnusableImage>, RuleError> {
    let mut file = without_ports(tables, pipeline, file, None, None)?.0;
    Ok(take_image_ports(&mut file).err())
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
    match file.missing_product().as_deref() {
        Some(MAIN_IMAGE) => return Err(InvalidValue::ImageNotBuilt.into()),
        Some(_) => return Err(InvalidValue::UploadLacksProducts.into()),
        None => {}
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
    let (mut file, new_images) = without_ports(tables, pipeline, file, base, kept)?;
    take_image_ports(&mut file).map_err(InvalidValue::Image)?;
    Ok((file, new_images))
}

/// Like [`with_images`], but leaves open the ports that come from images.
fn without_ports<T: Tables>(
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
    match base {
        Some(base) => file.set_built(base.built()),
        None => new_images.extend(file.built().map(|(_, built)| Arc::clone(&built.image))),
    }

    let mut images = Vec::new();
    for (name, service) in file.named_programs() {
        let built = |wanted: &str| file.built().find(|(name, _)| *name == wanted).map(|it| it.1);
        let mut image = match (&service.image, kept_image(kept, service)) {
            (None, _) => file.image_of(service).and_then(built).map(|it| Image::clone(&it.image)),
            (Some(_), Some(kept)) => Some(kept),
            (Some(name), None) => {
                let image = image_for(tables, &pipeline.name, name.as_str())?
                    .ok_or_else(|| Rejection::NotFound(Subject::Image(name.to_string())))?
                    .for_service();
                new_images.push(Arc::new(image.clone()));
                Some(image)
            }
        };
        if let Some((image, files)) = image.as_mut().zip(built(&PipelineFile::name_of_files(name)))
        {
            image.layers.extend(files.image.layers.first());
        }
        images.push(image.map(Arc::new));
    }

    for (service, image) in file.service.values_mut().chain(file.accessory.values_mut()).zip(images)
    {
        service.team = team.clone();
        service.pinned = image;
    }
    Ok((file, new_images))
}

/// The image that `kept` has pinned under the name that `service` names.
fn kept_image(kept: Option<&PipelineFile>, service: &Service) -> Option<Image> {
    kept?.programs().find(|earlier| earlier.image == service.image)?.bare_image()
}

fn take_image_ports(file: &mut PipelineFile) -> Result<(), UnusableImage> {
    let services = file.service.iter_mut().map(|named| (named, false));
    for ((name, service), is_accessory) in
        services.chain(file.accessory.iter_mut().map(|it| (it, true)))
    {
        if let Err(AmbiguousPorts(ports)) = service.take_image_ports(is_accessory) {
            return Err(UnusableImage::AmbiguousPorts { service: name.to_string(), ports });
        }
    }
    Ok(())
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
