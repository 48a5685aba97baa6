//! Images. Administrators open and close registries and sources, servers pull late, runners report
//! images for attempts that they have lost, and tags come and go.

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::{BuiltImage, MAIN_IMAGE, PipelineFile};
use swell_records::{
    build::{Build, BuildAction},
    image::ImageAction,
    pipeline::{PipelineAction, SkipReason},
    registry::{PackageHost, Registries, Registry, RegistryAction},
    release::{Release, release_key},
    tables::key,
    team::Team,
};
use swell_rules::{authorization::ownership::image_for, testing::commit};
use swell_values::{
    digest::Digest,
    ids::{BuildId, PipelineName, TeamName},
    image::{Image, Layer},
    testing::name,
};

use super::{History, Step};
use crate::state;

const REGISTRY: &str = "private.example";
const BASES: [&str; 2] = ["private.example/os:1", "private.example/os:2"];

/// What a history remembers about images.
#[derive(Default)]
pub(super) struct Images {
    /// Pulls that have not been recorded yet.
    late: Vec<RegistryAction>,
    count: u32,
    /// The images that came from the private registry.
    private: BTreeSet<Digest>,
}

impl History {
    pub(super) fn change_images(&mut self) -> Step {
        match self.random.below(10) {
            0 => self.set_source(false),
            1..=2 => self.configure_registry()?,
            3..=6 => self.pull()?,
            7..=8 => self.import_or_remove_image()?,
            _ => self.skip_tag()?,
        }
        self.check_image_access()
    }

    /// Gives the default team the registry as its source, or takes it away. The history's other
    /// team makes sources matter.
    pub(super) fn set_source(&mut self, must_have: bool) {
        let mut team = Team::new(TeamName::default());
        if must_have || self.random.chance(70) {
            team.sources.insert(REGISTRY.to_owned());
        }
        self.world.put(&team);
    }

    fn has_source(&self) -> bool {
        let mut teams = self.world.tables.records::<Team>();
        teams.any(|team| team.sources.contains(REGISTRY))
    }

    fn has_registry(&self) -> bool {
        Registries::load(&self.world.tables).unwrap().allowed.contains_key(REGISTRY)
    }

    fn found(&self, pipeline: &PipelineName, image: &str) -> Option<Image> {
        image_for(&self.world.tables, pipeline, image).unwrap()
    }

    /// A new image with one layer on top of `layers`.
    fn image(&mut self, mut layers: Vec<Layer>) -> Image {
        self.images.count += 1;
        let digest = Digest::of(&self.images.count.to_le_bytes());
        layers.push(Layer { digest, manifest: digest, size: 1, ..Layer::default() });
        Image { digest, layers, command: vec!["serve".into()], ..Image::default() }
    }

    fn private_image(&mut self) -> Box<Image> {
        let image = self.image(Vec::new());
        self.images.private.insert(image.digest);
        Box::new(image)
    }

    /// Allows the registry, and imports the base of the Dockerfiles.
    pub(super) fn provide_base_image(&mut self) -> Step {
        self.set_source(true);
        self.person(RegistryAction::Set(registry()))?;
        let image = self.private_image();
        self.person(ImageAction::Import { name: name(BASES[0]), image }).map(drop)
    }

    fn configure_registry(&mut self) -> Step {
        let host = PackageHost::Public;
        let set_host = RegistryAction::SetPackageHost { host: host.clone(), env: BTreeMap::new() };
        let action = match self.random.below(6) {
            0 | 1 => RegistryAction::Set(registry()),
            2 => RegistryAction::Adopt(registry()),
            3 => RegistryAction::Remove { host: REGISTRY.into() },
            4 => set_host,
            _ => {
                self.person(set_host)?;
                RegistryAction::RemovePackageHost { host }
            }
        };
        self.person(action).map(drop)
    }

    /// Begins a pull, and may record an earlier one.
    fn pull(&mut self) -> Step {
        let pipeline = self.pipelines[0].clone();
        let base = name(self.random.pick(&BASES).unwrap());
        let image = self.private_image();
        let pull = RegistryAction::RecordPull { pipeline: pipeline.clone(), name: base, image };
        self.images.late.push(pull);
        if self.random.chance(30) {
            return Ok(());
        }

        let before = BASES.map(|base| self.found(&pipeline, base));
        let is_allowed = self.has_source() && self.has_registry();
        let late = self.images.late.swap_remove(self.random.below(self.images.late.len()));
        self.person(late)?;
        for (base, before) in BASES.into_iter().zip(before) {
            if self.found(&pipeline, base) != before && (before.is_some() || !is_allowed) {
                return Err("images: a pull moved a name, or was no longer allowed".into());
            }
        }
        Ok(())
    }

    fn import_or_remove_image(&mut self) -> Step {
        let name = name(self.random.pick(&BASES).unwrap());
        if self.random.chance(60) && self.has_registry() {
            let image = self.private_image();
            return self.person(ImageAction::Import { name, image }).map(drop);
        }
        self.person(ImageAction::Remove { name }).map(drop)
    }

    fn skip_tag(&mut self) -> Step {
        let tag = format!("refs/tags/v{}", self.random.below(3));
        let commit = if self.random.chance(70) { Some(commit(self.next_commit)) } else { None };
        let reason = if commit.is_some() { SkipReason::OldTag } else { SkipReason::RefDeleted };
        let pipeline = self.pipelines[0].clone();
        let tags = [(tag, commit)].into();

        let skipped = self.person(PipelineAction::SkipTags { pipeline, tags, reason })?;
        let has_begun = |applied| {
            !state::changed_builds(&applied).is_empty()
                || !state::changed_rollouts(&applied).is_empty()
        };
        if skipped.is_some_and(has_begun) {
            return Err("images: a skipped tag was built or deployed".into());
        }
        Ok(())
    }

    /// Without its source, a team can use no private image, by name or by digest.
    fn check_image_access(&self) -> Step {
        let digests = self.images.private.iter().map(Digest::to_string);
        let mut all = digests.chain(BASES.map(str::to_owned));
        if !self.has_source() && all.any(|image| self.found(&self.pipelines[0], &image).is_some()) {
            return Err("images: a team can use an image without its source".into());
        }
        Ok(())
    }

    /// Whether `pipeline` has the base that its Dockerfiles need.
    pub(super) fn has_base(&self, pipeline: &PipelineName) -> bool {
        self.found(pipeline, BASES[0]).is_some()
    }

    /// Lets the live attempt of `build` record each image of `file`, and an attempt that was lost
    /// try the same. Returns the live attempt's images by name.
    pub(super) fn record_images(
        &mut self,
        build: &Build,
        attempt: u32,
        file: &PipelineFile,
    ) -> Result<BTreeMap<String, Image>, String> {
        let mut images = BTreeMap::new();
        let Some(base) = self.found(&build.pipeline, BASES[0]) else { return Ok(images) };
        let record = |attempt: u32, product: &str, image: &Image| {
            let bases = [(name(BASES[0]), base.digest)].into();
            let built =
                BuiltImage { image: image.clone().into(), configuration: "{}".into(), bases };
            BuildAction::RecordImage {
                build: build.id,
                attempt,
                built: Box::new(built),
                name: product.to_owned(),
            }
        };

        for product in file.products().into_keys() {
            let image = self.image(base.layers.clone());
            self.server_says(record(attempt, &product, &image))?;
            if attempt > 1 {
                let stale = self.image(base.layers.clone());
                self.server_says(record(attempt - 1, &product, &stale))?;
            }
            images.insert(product, image);
        }
        if !images.is_empty() && self.faults && self.random.chance(20) {
            self.import_or_remove_image()?;
        }
        Ok(images)
    }

    /// Each service of a release runs the image that its last attempt built for that service.
    pub(super) fn check_built_images(
        &mut self,
        build: BuildId,
        images: &BTreeMap<String, Image>,
    ) -> Step {
        let Some(id) = self.world.get::<Build>(key(build.0)).release else { return Ok(()) };
        self.note(if images.len() > 1 { "several images built" } else { "image built" });
        let release: Release = self.world.get(release_key(&id));
        for (name, service) in &release.file.service {
            let own = images.get(name.as_str()).or(images.get(MAIN_IMAGE));
            if service.pinned.as_deref() != own {
                return Err(format!("images: {name} of {id} has another image than was built"));
            }
        }
        Ok(())
    }
}

fn registry() -> Box<Registry> {
    Box::new(Registry { host: REGISTRY.into(), ..Registry::default() })
}
