//! What a build makes besides its artifact: the images of its Dockerfiles, and the files that it
//! takes from the commit for services to mount.
//!
//! Mounted files travel as an image of one layer. So they are stored, verified, distributed and
//! retained like any image, and a rollback brings back the files of its release.

use std::collections::{BTreeMap, BTreeSet};

use swell_values::ids::ServiceName;

use crate::{BuiltImage, ImageBuild, PipelineFile, Service};

/// Maximum number of products of one build.
pub const PRODUCTS_MAX: usize = 32;

/// The directory in which the layer of mounted files has them, under their paths in the repository.
pub const FILES_FOLDER: &str = "/.swell-files";

/// The name of the image of `[build]`. No service has this name.
pub const MAIN_IMAGE: &str = "";

/// Follows a service's name in the name of its mounted files.
const FILES_SUFFIX: &str = "/files";

/// One image that a build makes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Product {
    Image(ImageBuild),
    /// These paths of the repository.
    Files(BTreeSet<String>),
}

impl PipelineFile {
    /// All that a build makes, by name. Services whose `build` is equal share one image, which is
    /// named after the first of them.
    pub fn products(&self) -> BTreeMap<String, Product> {
        let mut products = BTreeMap::new();
        for (name, build) in self.image_builds() {
            products.insert(name.to_owned(), Product::Image(build));
        }
        for (name, service) in self.named_programs() {
            if !service.mounted_files.is_empty() {
                let paths = service.mounted_files.keys().cloned().collect();
                products.insert(Self::name_of_files(name), Product::Files(paths));
            }
        }
        products
    }

    /// The different images that Dockerfiles give, each with its name.
    pub fn image_builds(&self) -> Vec<(&str, ImageBuild)> {
        let mut builds = Vec::from_iter(self.build.image_build().map(|own| (MAIN_IMAGE, own)));
        for (name, service) in self.named_programs() {
            let Some(build) = &service.build else { continue };
            if builds.iter().all(|(_, earlier)| earlier != build) {
                builds.push((name.as_str(), build.clone()));
            }
        }
        builds
    }

    /// Whether the build phase builds Dockerfiles, and runs no script.
    pub fn builds_images(&self) -> bool {
        self.build.dockerfile.is_some() || self.programs().any(|service| service.build.is_some())
    }

    /// The name of the built image that `service` runs. None if it runs an imported one, or none.
    pub fn image_of(&self, service: &Service) -> Option<&str> {
        if service.image.is_some() {
            return None;
        }
        let wanted = service.build.clone().or_else(|| self.build.image_build())?;
        let mut builds = self.image_builds().into_iter();
        builds.find(|(_, build)| *build == wanted).map(|(name, _)| name)
    }

    /// The name of the built image in which `[test]` runs. None if the file does not tell.
    pub fn image_of_tests(&self) -> Option<&str> {
        if let Some(name) = self.test.as_ref().and_then(|test| test.service.as_ref()) {
            return self.image_of(self.service.get(name)?);
        }
        match self.image_builds()[..] {
            [(MAIN_IMAGE, _), ..] => Some(MAIN_IMAGE),
            [(only, _)] => Some(only),
            _ => None,
        }
    }

    /// The service whose mounted files the product `name` holds. None for any other product.
    pub fn service_of_files(name: &str) -> Option<&str> {
        name.strip_suffix(FILES_SUFFIX)
    }

    /// The name of the product that holds the mounted files of `service`.
    pub fn name_of_files(service: &ServiceName) -> String {
        format!("{service}{FILES_SUFFIX}")
    }

    /// The products that were made for this release, by name.
    pub fn built(&self) -> impl Iterator<Item = (&str, &BuiltImage)> {
        let main = self.build.pinned.iter().map(|built| (MAIN_IMAGE, built));
        main.chain(self.build.pinned_others.iter().map(|(name, built)| (name.as_str(), built)))
    }

    /// Replaces the products that were made for this release. Drops those that it does not need.
    pub fn set_built<'b>(&mut self, built: impl IntoIterator<Item = (&'b str, &'b BuiltImage)>) {
        let needed = self.products();
        let built = built.into_iter().filter(|(name, _)| needed.contains_key(*name));
        let mut built: BTreeMap<String, BuiltImage> =
            built.map(|(name, image)| (name.to_owned(), image.clone())).collect();
        self.build.pinned = built.remove(MAIN_IMAGE);
        self.build.pinned_others = built;
    }

    /// The first product that the file needs, and that was not made.
    pub fn missing_product(&self) -> Option<String> {
        self.products().into_keys().find(|name| self.built().all(|(built, _)| built != name))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        build.dockerfile = "Dockerfile"
        service.web = {}
        service.api.build = "api"
        service.worker.build = { dockerfile = "api/Dockerfile", context = "./api/" }
        service.mailer.build = { context = "api", args.APP = "mailer" }
        accessory.db.build = "db"
        accessory.db.files."db/init.sql" = "/docker-entrypoint-initdb.d/init.sql"
    "#;

    fn first_problem(text: &str) -> String {
        PipelineFile::parse(text).unwrap_err().remove(0).path
    }

    #[test]
    fn services_share_an_image_only_if_they_build_it_alike() {
        let file = PipelineFile::parse(FILE).unwrap();
        let products = Vec::from_iter(file.products().into_keys());
        assert_eq!(products, ["", "api", "db", "db/files", "mailer"]);

        let images = file.programs().map(|service| file.image_of(service).unwrap());
        assert_eq!(Vec::from_iter(images), ["api", "mailer", "", "api", "db"]);
    }

    #[test]
    fn changed_build_or_mount_needs_a_new_build_and_a_changed_variable_does_not() {
        let file = PipelineFile::parse(FILE).unwrap();
        let is_like = |text: String| file.builds_like(&PipelineFile::parse(&text).unwrap());
        assert!(is_like(format!("{FILE}service.api.env.A = 'b'")));
        assert!(!is_like(FILE.replace("= \"mailer\"", "= \"other\"")));
        assert!(!is_like(FILE.replace("db/init.sql", "db/other.sql")));
    }

    #[test]
    fn tests_run_in_the_only_image_or_in_that_of_their_service() {
        let one = "test.run = 'check'\nservice.api.build = 'api'\n";
        assert_eq!(PipelineFile::parse(one).unwrap().image_of_tests(), Some("api"));

        let two = format!("{one}service.web.build = 'web'\n");
        assert_eq!(first_problem(&two), "test");
        let named = PipelineFile::parse(&format!("{two}test.service = 'web'")).unwrap();
        assert_eq!(named.image_of_tests(), Some("web"));
    }

    #[test]
    fn keys_that_would_have_no_effect_are_refused() {
        for (text, path) in [
            ("service.a = { build = 'a', image = 'a' }", "service.a.build"),
            ("service.a.build = '../a'", "service.a.build"),
            ("service.a.build = 'a'\npackage.run = 'make'", "package"),
            ("service.a.build = 'a'\nbuild.run = 'make'", "build.run"),
            ("service.a.build = 'a'\nbuild.dockerfile = 'Dockerfile'", "build.dockerfile"),
            ("service.a.build = 'a'\nservice.b.command = ['b']", "service.b"),
            ("service.a = { command = ['a'], files.a = '/a' }", "service.a.files"),
        ] {
            assert_eq!(first_problem(text), path, "{text}");
        }
    }
}
