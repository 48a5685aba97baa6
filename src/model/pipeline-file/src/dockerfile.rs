//! The keys of `[build]` and of a service that build an image from a Dockerfile, and what they
//! exclude. The Dockerfile itself is read elsewhere.

use std::{collections::BTreeMap, sync::Arc};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    image::{Image, ImageName},
};

use crate::read::{Section, Value};

/// Maximum number of entries in `args`.
const ARGS_MAX: usize = 256;

/// The default of `context`: the repository's root.
pub(super) const ROOT: &str = ".";

/// How a service's own image is built. `[build]` gives the limits, the network and the secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct ImageBuild {
    /// Path of the Dockerfile in the repository. Default: `Dockerfile` in `context`.
    pub dockerfile: String,
    /// The directory of the repository from which the Dockerfile copies files. Default: the
    /// repository's root.
    pub context: String,
    /// The stage of the Dockerfile to build. Default: the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub target: Option<String>,
    /// Values for the Dockerfile's `ARG` instructions. `${commit}` is expanded.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub args: BTreeMap<String, String>,
}

impl Default for ImageBuild {
    fn default() -> Self {
        Self::of_directory(ROOT.to_owned())
    }
}

impl ImageBuild {
    fn of_directory(context: String) -> Self {
        let dockerfile =
            if is_root(&context) { "Dockerfile".into() } else { format!("{context}/Dockerfile") };
        Self { dockerfile, context, target: None, args: BTreeMap::new() }
    }

    /// Reads a service's key `build`: a table, or only the context.
    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        if !value.is_table() {
            return read_path(&value, r#""api""#).map(Self::of_directory);
        }
        let section = value.section()?;
        let context = section.or("context", ROOT.into(), |value| read_path(&value, r#""api""#));
        let default = Self::of_directory(context);
        let build = Self {
            dockerfile: section.or("dockerfile", default.dockerfile, read_file_path),
            context: default.context,
            target: section.opt("target", |value| value.text(r#""production""#)),
            args: section.or("args", default.args, read_args),
        };
        section.finish();
        Some(build)
    }
}

/// The image that a build made from its Dockerfile, as the servers have verified it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuiltImage {
    pub image: Arc<Image>,
    /// The OCI configuration, as the JSON text whose digest is the image's digest.
    pub configuration: String,
    /// The images that the Dockerfile named, each with the digest that its name had.
    pub bases: BTreeMap<ImageName, Digest>,
}

pub(super) fn is_root(context: &str) -> bool {
    context == ROOT
}

/// Reads a path within the repository, and drops its empty and `.` parts.
pub(super) fn read_path(value: &Value<'_>, example: &str) -> Option<String> {
    let path = value.text(example)?;
    let parts: Vec<_> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if path.starts_with('/') || parts.contains(&"..") {
        let help = "write it relative to the repository's root".to_owned();
        value.report("bad_value", format!("`{path}` leads out of the repository"), Some(help));
        return None;
    }
    Some(if parts.is_empty() { ROOT.to_owned() } else { parts.join("/") })
}

/// Reads the key `dockerfile`.
pub(super) fn read_file_path(value: Value<'_>) -> Option<String> {
    let path = read_path(&value, r#""Dockerfile""#)?;
    if is_root(&path) {
        let help = r#"name the file, such as "Dockerfile""#.to_owned();
        value.report("bad_value", format!("`{}` names a directory", value.path), Some(help));
    }
    Some(path)
}

/// Reads `args = { NAME = "value" }`.
pub(super) fn read_args(value: Value<'_>) -> Option<BTreeMap<String, String>> {
    let entries = value.entries::<String>(ARGS_MAX)?;
    Some(entries.into_iter().filter_map(|(name, value)| Some((name, value.any_text()?))).collect())
}

/// Reports the keys of `[build]` that would have no effect, with or without Dockerfiles.
pub(super) fn report_unused_build_keys(build: &Section<'_>, services_are_built: bool) {
    let has_dockerfile = build.get("dockerfile").is_some();
    if has_dockerfile || services_are_built {
        report_excluded(build, "run", "move the script into a RUN instruction");
        report_excluded(build, "image", "name the image in the Dockerfile's FROM");
        report_excluded(build, "env", "pass values to the Dockerfile's ARG with `args`");
    }
    if has_dockerfile {
        return;
    }
    for value in ["context", "target", "args"].into_iter().filter_map(|key| build.get(key)) {
        let message = format!("`{}` has no effect without `dockerfile`", value.path);
        let help = r#"add `dockerfile = "Dockerfile"`, or remove this key"#.to_owned();
        value.report("contradiction", message, Some(help));
    }
}

/// Reports the sections that have no effect in a file that builds a Dockerfile.
pub(super) fn report_unused_sections(root: &Section<'_>) {
    report_excluded(root, "package", "remove it; the image is what gets deployed");
    report_excluded(root, "cache", "remove it; layers and `RUN --mount=type=cache` are cached");
}

fn report_excluded(section: &Section<'_>, key: &str, help: &str) {
    if let Some(value) = section.get(key) {
        let message = format!("`{}` cannot be combined with a Dockerfile", value.path);
        value.report("contradiction", message, Some(help.to_owned()));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{ImageSetting, Network, PipelineFile, ServiceNetwork};

    const BUILD: &str = "[build]\ndockerfile = './docker//Dockerfile'\n";

    fn image() -> Arc<Image> {
        let command = ["entry", "serve"].map(String::from).to_vec();
        Arc::new(Image { command, entry_words: Some(1), ..Image::default() })
    }

    #[test]
    fn service_without_an_image_runs_the_built_one_with_the_defaults_of_images() {
        let file = PipelineFile::parse(&format!("{BUILD}[service.web]")).unwrap();
        assert_eq!(file.build.dockerfile.as_deref(), Some("docker/Dockerfile"));
        assert_eq!(file.build.context, ".");
        assert_eq!(file.build.network, Network::Packages(Vec::new()));
        assert!(file.can_be_built());

        let web = file.service.values().next().unwrap();
        assert_eq!(web.network, ServiceNetwork::Auto);
        assert_eq!(web.inherits, [ImageSetting::User, ImageSetting::StopSignal]);
    }

    #[test]
    fn keys_that_would_do_nothing_are_refused() {
        for (text, path) in [
            (format!("{BUILD}run = 'make'"), "build.run"),
            (format!("{BUILD}image = 'os'"), "build.image"),
            (format!("{BUILD}env.A = 'b'"), "build.env"),
            (format!("{BUILD}context = '../up'"), "build.context"),
            (format!("{BUILD}[package]\nrun = 'true'"), "package"),
            (format!("{BUILD}[[cache]]\nkey = ['a']\npaths = ['b']"), "cache"),
            (format!("{BUILD}[service.web]\nimage = 'os'"), "build.dockerfile"),
            (format!("{BUILD}[task.job]"), "task.job"),
            ("build.target = 'app'".to_owned(), "build.target"),
            ("[service.web]\ncommand = ['a']\nargs = ['b']".to_owned(), "service.web.args"),
            ("service.web.command = ['a']\ntask.job.args = ['b']".to_owned(), "task.job.args"),
        ] {
            assert_eq!(PipelineFile::parse(&text).unwrap_err()[0].path, path, "{text}");
        }
    }

    #[test]
    fn args_keep_the_entry_point_and_command_replaces_it() {
        for (keys, expected) in [
            ("", "entry serve"),
            ("args = []", "entry"),
            ("args = ['work']", "entry work"),
            ("command = ['sh']", "sh"),
            ("command = ['sh']\nargs = ['-x']", "sh -x"),
        ] {
            let file = PipelineFile::parse(&format!("{BUILD}[service.web]\n{keys}")).unwrap();
            let mut web = file.service.into_values().next().unwrap();
            web.pinned = Some(image());
            assert_eq!([web.image_words(), &web.own_words()].concat().join(" "), expected);
        }
    }

    #[test]
    fn task_runs_the_built_image_without_any_service_and_never_gets_a_service_s_args() {
        let environment = "live".parse().unwrap();
        let mut alone = PipelineFile::parse(&format!("{BUILD}[task.job]\nargs = ['a']")).unwrap();
        let built =
            BuiltImage { image: image(), configuration: String::new(), bases: BTreeMap::new() };
        alone.build.pinned = Some(built);
        let job = alone.task_as_service(&alone.task["job"], &environment);
        assert_eq!(job.image_words(), ["entry"]);
        assert!(job.is_private());

        let text = format!("{BUILD}[service.web]\nargs = ['web']\n[task.job]\ncommand = ['sh']");
        let file = PipelineFile::parse(&text).unwrap();
        assert_eq!(file.task_as_service(&file.task["job"], &environment).own_words(), ["sh"]);
    }
}
