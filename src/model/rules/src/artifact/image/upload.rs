//! An image that is uploaded with a release. It is pinned in that release only, and gets no name in
//! the cluster, so it can never replace an image that anybody else uses.

use std::{collections::BTreeSet, sync::Arc};

use swell_pipeline_file::{BuiltImage, PipelineFile};
use swell_records::rejection::RuleError;
use swell_values::image::{Image, ImageName};

use crate::context::invalid;

/// Whether the image needs a name to tell which of the images in `file` it replaces.
pub fn needs_name(file: &PipelineFile) -> bool {
    !file.builds_images() && named_by_services(file).len() > 1
}

/// Pins `image`, whose configuration is this JSON text, in `file`. It takes the place of the image
/// of the Dockerfile, or else of the only image that services name, or else of the one that is in
/// the same repository as `name`.
///
/// # Errors
/// When no service would run the image.
pub fn give(
    file: &mut PipelineFile,
    name: &ImageName,
    image: &Image,
    configuration: String,
) -> Result<(), RuleError> {
    let image = Arc::new(image.clone().for_service());
    if let Some(only) = file.image_builds().first().map(|(name, _)| name.to_string()) {
        let built = BuiltImage { image, configuration, bases: Default::default() };
        file.set_built([(only.as_str(), &built)]);
        return Ok(());
    }

    let named = named_by_services(file);
    let mut replaced = named.clone();
    if needs_name(file) {
        replaced.retain(|other| is_same_repository(other, name));
    }
    if replaced.len() != 1 {
        return Err(invalid("image", no_place(&named, name)));
    }
    for service in file.service.values_mut() {
        if service.image.as_ref() == replaced.first() {
            service.pinned = Some(Arc::clone(&image));
        }
    }
    Ok(())
}

fn named_by_services(file: &PipelineFile) -> BTreeSet<ImageName> {
    file.service.values().filter_map(|service| service.image.clone()).collect()
}

fn is_same_repository(one: &ImageName, other: &ImageName) -> bool {
    let place = |name: &ImageName| name.reference().map(|it| it.address());
    place(one).is_some() && place(one) == place(other)
}

fn no_place(named: &BTreeSet<ImageName>, name: &ImageName) -> String {
    if named.is_empty() {
        return "no service runs an image; give a service `image`, or set `build.dockerfile`"
            .into();
    }
    let named: Vec<&str> = named.iter().map(ImageName::as_str).collect();
    format!(
        "the services run {}, and `{name}` does not say which one it replaces; tag it with the \
         repository of exactly one of them",
        named.join(" and ")
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// The services that get an image called `name`.
    fn given(text: &str, name: &str) -> Option<String> {
        let mut file = PipelineFile::parse(text).unwrap();
        give(&mut file, &name.parse().unwrap(), &Image::default(), String::new()).ok()?;
        assert!(file.accessory.values().all(|accessory| accessory.pinned.is_none()));
        let pinned = file.service.iter().filter(|(_, service)| service.pinned.is_some());
        Some(pinned.map(|(name, _)| name.as_str()).collect())
    }

    #[test]
    fn image_replaces_the_only_one_or_that_of_its_repository() {
        let own = "service.a.image = 'ghcr.io/acme/shop'\nservice.b.image = 'ghcr.io/acme/shop'\n\
                   accessory.db.image = 'postgres'\n";
        assert_eq!(given(own, "other:1").as_deref(), Some("ab"));

        let with_proxy = format!("{own}service.c.image = 'nginx:1'");
        assert_eq!(given(&with_proxy, "ghcr.io/acme/shop:3f9c").as_deref(), Some("ab"));
        assert_eq!(given(&with_proxy, "other:1"), None);
        assert_eq!(given("service.a.command = ['a']", "shop:1"), None);
    }
}
