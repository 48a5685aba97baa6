//! Shows the steps and the image of a Dockerfile build, and writes that image as an OCI layout.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
    human,
    new_file::NewFile,
    output::info,
};
use swell_api::{
    build::dockerfile::{BuildStepView, BuiltImageView},
    open::Open,
};
use swell_client::{Client, api};
use swell_pipeline_file::{BuiltImage, MAIN_IMAGE, PipelineFile};
use swell_records::build::steps::StepState;
use swell_values::{digest::Digest, image::Layer};

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIGURATION_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";

/// The width at which a step's instruction is cut.
const TEXT_CHARS_MAX: usize = 70;

/// One line for each step, under the name of its image and stage if it has one.
pub(super) fn steps_text(steps: &[BuildStepView], now: u64) -> String {
    let mut out = String::new();
    let mut stage = "";
    for step in steps {
        if step.stage != stage {
            stage = &step.stage;
            out += &format!("    {}:\n", human::one_line(stage, TEXT_CHARS_MAX));
        }
        let took = human::duration(step.duration_ms.unwrap_or(now.saturating_sub(step.started_at)));
        let how = match &step.state {
            Open::Known(StepState::Done) => took,
            Open::Known(StepState::Running) => format!("{took}…"),
            other => other.to_string(),
        };
        let text = human::one_line(&step.text, TEXT_CHARS_MAX);
        out += &format!("    {:>3} {how:8} {text}\n", step.number);
    }
    out
}

/// Each image's digest and size, and then its bases, each with a label.
pub(super) fn image_lines(
    main: Option<&BuiltImageView>,
    of_services: &BTreeMap<String, BuiltImageView>,
) -> Vec<(&'static str, String)> {
    let others = of_services.iter().map(|(service, image)| (format!(" of {service}"), image));
    let mut lines = Vec::new();
    for (owner, image) in main.map(|image| (String::new(), image)).into_iter().chain(others) {
        let size = human::bytes(image.size_bytes);
        lines.push(("image", format!("{} ({size}){owner}", image.digest)));
        for (name, digest) in &image.bases {
            lines.push(("base", format!("{name} ({})", human::short(digest))));
        }
    }
    lines
}

/// The built image of `service`, or else the release's main or only one.
fn chosen_image(file: &PipelineFile, release: &str, service: Option<&str>) -> Result<BuiltImage> {
    let builds = file.image_builds();
    let name = match (service, &builds[..]) {
        (_, []) => {
            return Err(Failure::usage(format!("{release} was not built from a Dockerfile"))
                .hint("leave out --image to get its artifact"));
        }
        (Some(wanted), _) => {
            let found = file.named_programs().find(|(name, _)| name.as_str() == wanted);
            found.and_then(|(_, service)| file.image_of(service))
        }
        (None, [(MAIN_IMAGE, _), ..]) => Some(MAIN_IMAGE),
        (None, [(only, _)]) => Some(*only),
        (None, _) => None,
    };

    let built = file.built().find(|(built, _)| Some(*built) == name);
    built.map(|(_, image)| image.clone()).ok_or_else(|| {
        let built = file.named_programs().filter(|(_, service)| file.image_of(service).is_some());
        let names = Vec::from_iter(built.map(|(name, _)| name.as_str()));
        Failure::usage(format!("{release} has built images for {}", names.join(", ")))
            .hint("choose one of them with --service")
    })
}

/// Runs `swell artifact pull --image`.
pub async fn pull(
    context: &Context,
    release: &str,
    service: Option<&str>,
    dir: &Path,
) -> Result<Exit> {
    let client = context.client()?;
    let Some(Open::Known(file)) = client.send(api::get_release(release)).await?.view.file else {
        return Err(Failure::usage(format!("this version cannot read {release}"))
            .hint("use the same version of `swell` as the servers"));
    };
    let built = chosen_image(&file, release, service)?;

    fs::create_dir(dir)
        .map_err(|error| file_error("create", dir, &error).hint("name a new one"))?;
    let blobs = Blobs(dir.join("blobs/sha256"));
    fs::create_dir_all(&blobs.0).map_err(|error| file_error("create", &blobs.0, &error))?;
    let mut layers = Vec::new();
    for layer in &built.image.layers {
        layers.push(blobs.download(&client, layer).await?);
    }

    let config = blobs.add(CONFIGURATION_TYPE, &built.configuration)?;
    let manifest = json!({ "schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": layers });
    let mut listed = blobs.add(MANIFEST_TYPE, &manifest.to_string())?;
    listed["annotations"] = json!({ "org.opencontainers.image.ref.name": "latest" });
    write(&dir.join("oci-layout"), &json!({ "imageLayoutVersion": "1.0.0" }).to_string())?;
    let index = json!({ "schemaVersion": 2, "manifests": [listed] });
    write(&dir.join("index.json"), &index.to_string())?;

    let digest = built.image.digest.to_string();
    context.output.result(&json!({ "file": dir.to_string_lossy(), "digest": digest }), || {
        info([("image", digest.clone()), ("OCI layout", dir.display().to_string())])
    })?;
    Ok(Exit::Done)
}

/// The directory of a layout's blobs. Each method returns the blob's OCI descriptor.
struct Blobs(PathBuf);

impl Blobs {
    fn add(&self, media_type: &str, text: &str) -> Result<Value> {
        let digest = Digest::of(text.as_bytes());
        write(&self.0.join(digest.hex()), text)?;
        Ok(json!({ "mediaType": media_type, "digest": digest, "size": text.len() }))
    }

    async fn download(&self, client: &Client, layer: &Layer) -> Result<Value> {
        let path = self.0.join(layer.digest.hex());
        if !path.exists() {
            let mut file = NewFile::create(&path)?;
            let digest = layer.digest.to_string();
            file.receive(client.download(api::get_artifact_content(&digest)).await?, "layer")
                .await?;
            file.finish()?;
        }

        let mut magic = [0; 4];
        File::open(&path)
            .and_then(|mut file| file.read_exact(&mut magic))
            .map_err(|error| file_error("read", &path, &error))?;
        let media_type = match magic {
            [0x1f, 0x8b, ..] => format!("{LAYER_TYPE}+gzip"),
            [0x28, 0xb5, 0x2f, 0xfd] => format!("{LAYER_TYPE}+zstd"),
            _ => LAYER_TYPE.to_owned(),
        };
        Ok(json!({ "mediaType": media_type, "digest": layer.digest, "size": layer.size }))
    }
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).map_err(|error| file_error("write", path, &error))
}
