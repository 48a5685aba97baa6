//! The image of an attempt. Resolves the image's name once through the servers, and fetches the
//! layers that this runner lacks.

use std::{sync::Arc, time::Duration};

use futures::TryStreamExt as _;
use tokio::{
    fs::File,
    io::AsyncWriteExt as _,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{
    cluster::ClusterError,
    layers::LayerError,
    run::{Run, Stop, lost},
};
use swell_pipeline_file::PipelineFile;
use swell_records::build::{AttemptEnd, BuildFailure, Phase};
use swell_sandbox::shim::ImageSpec;
use swell_values::{
    digest::Digest,
    image::{Image, ImageName, Layer},
    units::ByteSize,
};

/// Timeout for fetching and unpacking all layers, including the wait for layers of other images.
const READY_WITHIN: Duration = Duration::from_secs(60 * 60);
/// Timeout for a server's response, and between two chunks of a layer.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Maximum consecutive tries without progress. A server serves only a few runners at a time, so the
/// tries together last longer than hundreds of runners need to fetch a new image.
const TRIES_MAX: u32 = 600;
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Run {
    /// Resolves and records the image that `file` names, unless that is already done. All phases
    /// therefore run in the same image.
    pub(super) async fn prepare_image(&mut self, file: &PipelineFile) -> Result<(), Stop> {
        // A Dockerfile's images are resolved together with those of the services.
        if file.builds_images() {
            return Ok(());
        }
        let swell_pipeline_file::Image::Oci(name) = &file.build.image else {
            return self.resolve_images(file, &[]).await.map(drop);
        };
        if self.record.image.is_some() {
            return Ok(());
        }
        if let Some(why) = &self.context.unisolated {
            return Err(failed(
                format!(
                    "this runner cannot start containers ({why}), so it cannot build in an image"
                ),
                "run the runner as root, or remove [build].image",
            ));
        }

        let names = Vec::from_iter(name.parse::<ImageName>());
        let found = self.resolve_images(file, &names).await?.pop_first();
        let (_, image) = found.ok_or_else(|| lost(format!("`{name}` is no name of an image")))?;
        self.line(Phase::Checkout, &format!("image {name} is {}", image.digest))?;
        self.record.facts.image = Some(image.digest);
        self.record.image = Some(image);
        self.keep_record().await
    }

    /// Gets the images of the phases and of the tests' accessories to this runner.
    pub(super) async fn unpack_image(&mut self) -> Result<(), Stop> {
        let images = self.record.image.iter().chain(self.record.accessory_images.values());
        for image in Vec::from_iter(images.cloned()) {
            self.unpack(image).await?;
        }
        Ok(())
    }

    /// Fetches and unpacks the image's missing layers, and pins all its layers for the attempt.
    async fn unpack(&mut self, image: Image) -> Result<(), Stop> {
        let context = self.context.clone();
        let folder = self.folder.clone();
        let ids = image.chain_ids();
        let pinned = self.run_blocking(move || {
            context.layers.pin(folder.path(), &ids)?;
            Ok::<Vec<usize>, LayerError>(
                (0..ids.len()).filter(|index| !context.layers.has(&ids[*index])).collect(),
            )
        });

        let missing = pinned.await??;
        if missing.is_empty() {
            return Ok(());
        }

        let size = ByteSize(missing.iter().map(|index| image.layers[*index].size).sum());
        self.line(
            Phase::Checkout,
            &format!(
                "fetching {} of the image's {} layers, {size}",
                missing.len(),
                image.layers.len()
            ),
        )?;

        let added =
            self.unless_stopped(timeout(READY_WITHIN, self.add_layers(&image, missing))).await?;
        added.map_err(|_| lost("the image was not unpacked within an hour"))?
    }

    async fn add_layers(&self, image: &Image, missing: Vec<usize>) -> Result<(), Stop> {
        let broken_off = |error: tokio::task::JoinError| {
            Stop::Later(format!("unpacking a layer was interrupted: {error}"))
        };
        for index in missing {
            // Move the guard into the blocking work, which keeps running even if the attempt is
            // stopped.
            let turn = Arc::clone(&self.context.layers.turn).lock_owned().await;
            let context = self.context.clone();
            let ids = image.chain_ids();
            let layer = image.layers[index];
            if context.layers.has(&ids[index]) {
                continue;
            }
            let (file, context, turn) =
                spawn_blocking(move || (context.layers.begin(layer.size), context, turn))
                    .await
                    .map_err(broken_off)?;
            self.fetch_layer(image.digest, layer, File::from_std(file?)).await?;
            let unpacked = spawn_blocking(move || {
                (context.layers.unpack(&ids[..index], &ids[index], layer.diff_id), turn)
            });
            unpacked.await.map_err(broken_off)?.0?;
        }
        Ok(())
    }

    /// Downloads a layer to `file`. An interrupted download resumes from any server. The digest is
    /// checked during unpacking.
    pub(super) async fn fetch_layer(
        &self,
        image: Digest,
        layer: Layer,
        mut file: File,
    ) -> Result<(), Stop> {
        let mut offset = 0;
        let mut tries = 0;
        while offset < layer.size {
            let before = offset;
            if let Err(error) = self.fetch_rest(image, layer, &mut offset, &mut file).await {
                tries = if offset > before { 0 } else { tries };
                wait_for_retry(error, &mut tries).await?;
            }
        }
        file.flush()
            .await
            .map_err(|error| lost(format!("failed to use the runner's disk: {error}")))
    }

    async fn fetch_rest(
        &self,
        image: Digest,
        layer: Layer,
        offset: &mut u64,
        file: &mut File,
    ) -> Result<(), ClusterError> {
        let mut content =
            answered(self.context.cluster.layer(self.key(), image, layer.digest, *offset)).await?;
        while *offset < layer.size {
            let Ok(Ok(Some(chunk))) = timeout(ANSWER_WITHIN, content.try_next()).await else {
                return Err(ClusterError::Unavailable(
                    "the download of a layer was interrupted".to_owned(),
                ));
            };
            file.write_all(&chunk).await.map_err(|error| {
                ClusterError::Refused(format!("failed to use the runner's disk: {error}"))
            })?;
            *offset += chunk.len() as u64;
        }
        Ok(())
    }

    /// The image for a phase's container. `None` means the runner's own system.
    pub(super) fn image_spec(&self) -> Option<ImageSpec> {
        let layers = self.context.layers.stack(&self.record.image.as_ref()?.chain_ids());
        Some(ImageSpec { layers, scratch: self.folder.image_writes() })
    }
}

async fn answered<T>(
    request: impl Future<Output = Result<T, ClusterError>>,
) -> Result<T, ClusterError> {
    timeout(ANSWER_WITHIN, request)
        .await
        .map_err(|_| ClusterError::Unavailable("no server answered".to_owned()))?
}

async fn wait_for_retry(error: ClusterError, tries: &mut u32) -> Result<(), Stop> {
    *tries += 1;
    match error {
        ClusterError::Unavailable(_) if *tries < TRIES_MAX => sleep(RETRY_AFTER).await,
        ClusterError::Fenced => return Err(Stop::Fenced),
        error => return Err(lost(format!("the image could not be fetched: {error}"))),
    }
    Ok(())
}

fn failed(reason: String, hint: &str) -> Stop {
    Stop::End(AttemptEnd::Failed(BuildFailure {
        phase: Phase::Checkout,
        reason,
        hint: hint.to_owned(),
        output: String::new(),
    }))
}

impl From<LayerError> for Stop {
    fn from(error: LayerError) -> Self {
        let reason = format!("a layer of the image could not be unpacked: {error}");
        if matches!(error, LayerError::Invalid(_)) {
            failed(reason, "rebuild the image, and import it again")
        } else {
            lost(reason)
        }
    }
}
