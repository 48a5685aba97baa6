//! Hands the finished images to the servers, with the layers that they lack.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{
    cluster::ClusterError,
    folder::{FolderError, make_dir},
    run::{Run, Stop, lost},
    step_catalog::FinishedImage,
    transfer::{stream_of_file, upload},
};
use swell_artifacts::image::from_configuration;
use swell_pipeline_file::{MAIN_IMAGE, PipelineFile};
use swell_records::{
    build::{AttemptEnd, BuildFailure, Phase},
    image::IMAGES_ONLY_FILE,
};
use swell_system::files::failed;
use swell_values::{
    digest::Digest,
    image::{Image, ImageName, Layer},
    units::ByteSize,
};
use swell_wire::build::report::{ClaimedLayer, ImageClaim, UploadKind};

/// How long a claim may take. The server reads all new layers before it answers.
const CLAIM_WITHIN: Duration = Duration::from_secs(30 * 60);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How often the layers are uploaded. Only the server that received a layer knows that this attempt
/// has its bytes, so each change of server takes another round.
const ROUNDS_MAX: u32 = 5;

impl Run {
    /// Takes the finished product `name`: its OCI configuration, its layers from the bottom up, and
    /// the images that it was made from.
    pub(crate) async fn finish_image(
        &mut self,
        name: &str,
        config: Vec<u8>,
        layers: Vec<Layer>,
        bases: BTreeSet<ImageName>,
    ) -> Result<(), Stop> {
        let configuration = String::from_utf8(config).map_err(|error| unusable(&error))?;
        let finished = FinishedImage { configuration, layers, bases: Some(bases) };
        self.record.built.images.insert(name.to_owned(), finished);
        self.built_image(name)?;
        self.keep_record().await
    }

    /// Fetches what later phases need of the cache for the image `name`. This happens while a step
    /// can still run again.
    pub(crate) async fn fetch_for_later(
        &mut self,
        file: &PipelineFile,
        name: &str,
    ) -> Result<(), Stop> {
        let tested = file.test.iter().flat_map(|test| &test.accessories);
        let mut tested =
            tested.filter_map(|accessory| file.image_of(file.accessory.get(accessory)?));
        if file.test.is_some() && file.image_of_tests() == Some(name) || tested.any(|it| it == name)
        {
            self.unpack_layers(&self.built_image(name)?.layers).await?;
        }
        for layer in self.claim_image(name).await? {
            self.layer_file(layer).await?;
        }
        Ok(())
    }

    /// The product that [`Self::finish_image`] took.
    pub(crate) fn built_image(&self, name: &str) -> Result<Image, Stop> {
        let finished = self.record.built.finished();
        let finished = finished.get(name).ok_or_else(|| lost("no image was built"))?;
        from_configuration(finished.configuration.as_bytes(), finished.layers.clone())
            .map_err(|error| unusable(&error))
    }

    /// The built image in which the test phase runs.
    pub(crate) fn image_of_tests(&self, file: &PipelineFile) -> Result<Image, Stop> {
        self.built_image(file.image_of_tests().ok_or_else(|| lost("no image was built"))?)
    }

    /// Writes the files of the artifact, and returns their directory. The artifact only names the
    /// images, so two builds have the same artifact if, and only if, they have the same images.
    pub(crate) async fn write_image_artifact(&self) -> Result<PathBuf, Stop> {
        let mut text = String::new();
        for name in self.record.built.finished().into_keys() {
            text += format!("{} {name}", self.built_image(name)?.digest).trim_end();
            text += "\n";
        }
        let dir = self.folder.part("out");
        let write = move || -> Result<PathBuf, FolderError> {
            make_dir(&dir)?;
            let path = dir.join(IMAGES_ONLY_FILE);
            fs::write(&path, text).map_err(failed("write", &path))?;
            Ok(dir)
        };
        Ok(self.run_blocking(write).await??)
    }

    /// Hands every product to the servers.
    pub(crate) async fn upload_images(&mut self) -> Result<(), Stop> {
        for name in Vec::from_iter(self.record.built.finished().into_keys().map(str::to_owned)) {
            self.upload_image(&name).await?;
        }
        Ok(())
    }

    /// Uploads the layers that the cluster lacks, until the servers have recorded the image.
    async fn upload_image(&mut self, name: &str) -> Result<(), Stop> {
        let image = self.built_image(name)?;
        let mut sent: Vec<Layer> = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let missing = self.claim_image(name).await?;
            if missing.is_empty() {
                let size = ByteSize(sent.iter().map(|layer| layer.size).sum());
                let counts = format!("{} of its {} layers", sent.len(), image.layers.len());
                let line = match PipelineFile::service_of_files(name) {
                    Some(service) => format!("files of {service}: uploaded {size}"),
                    None if name == MAIN_IMAGE => {
                        format!("image {}: uploaded {counts}, {size}", image.digest)
                    }
                    None => format!("image {} of {name}: uploaded {counts}, {size}", image.digest),
                };
                return self.line(Phase::Upload, &line);
            }
            for layer in &missing {
                self.upload_layer(*layer).await?;
            }
            sent = missing;
        }
        Err(lost("the servers still lack layers that were uploaded"))
    }

    async fn upload_layer(&mut self, layer: Layer) -> Result<(), Stop> {
        let path = self.layer_file(layer).await?;
        let open = |offset| stream_of_file(&path, offset);
        let sent =
            upload(&*self.context.cluster, self.key(), UploadKind::Layer, layer.digest, open);
        self.unless_stopped(sent).await?.map_err(|error| match error {
            ClusterError::Fenced => Stop::Fenced,
            error => lost(format!("a layer could not be stored: {error}")),
        })
    }

    /// Tells the servers of the image, and returns the layers that they lack.
    async fn claim_image(&self, name: &str) -> Result<Vec<Layer>, Stop> {
        let build = &self.job.build;
        let Some(finished) = self.record.built.finished().remove(name) else {
            return Ok(Vec::new());
        };
        // These builds create no release.
        if build.is_of_fork() || build.verification().is_some() {
            return Ok(Vec::new());
        }

        let claimed = |layer: &Layer| ClaimedLayer { digest: layer.digest, diff_id: layer.diff_id };
        let is_named =
            |base: &ImageName| finished.bases.as_ref().is_none_or(|own| own.contains(base));
        let bases = self.record.built.bases.iter().filter(|(base, _)| is_named(base));
        let claim = ImageClaim {
            configuration: finished.configuration.clone(),
            layers: finished.layers.iter().map(claimed).collect(),
            bases: bases.map(|(name, base)| (name.clone(), base.digest)).collect(),
            name: name.to_owned(),
        };

        let answered = self.unless_stopped(timeout(CLAIM_WITHIN, self.send_claim(claim))).await?;
        let missing = answered.map_err(|_| lost("no server accepted the image in time"))??;
        let find = |digest: &Digest| finished.layers.iter().find(|layer| layer.digest == *digest);
        Ok(missing.iter().filter_map(find).copied().collect())
    }

    async fn send_claim(&self, claim: ImageClaim) -> Result<Vec<Digest>, Stop> {
        loop {
            match self.context.cluster.claim_image(self.key(), claim.clone()).await {
                Ok(missing) => return Ok(missing),
                Err(ClusterError::Unavailable(_)) => sleep(RETRY_AFTER).await,
                Err(ClusterError::Fenced) => return Err(Stop::Fenced),
                Err(ClusterError::Refused(why)) => {
                    return Err(lost(format!("the servers refused the image: {why}")));
                }
            }
        }
    }
}

fn unusable(error: &dyn std::fmt::Display) -> Stop {
    Stop::End(AttemptEnd::Failed(BuildFailure {
        phase: Phase::Build,
        reason: format!("the built image cannot be used: {error}"),
        hint: "correct the Dockerfile, and push again".to_owned(),
        output: String::new(),
    }))
}
