//! Reads the builds of a Compose file, and decides which images the pipeline builds.

use super::{
    super::dockerfile::{self, Image},
    entry::Entry,
};
use crate::{
    draft::{Draft, ImageBuild},
    formats::node::Node,
    project::Project,
    secrets::has_secrets,
    stores::short_name,
    text::{capture, matches, name_from},
    variables,
};

/// The ways in which a manifest or the title of a README names its project.
const OWN_NAME: &str = concat!(
    r#"^(?:(?: {2,4}|\t)"name": *"|name *= *["']|module +|  <artifactId>)"#,
    r#"(?:[@\w./-]*/)?([\w.-]+)|"#,
    r"\A# +([\w.-]+)\s*$",
);
/// The files that may have that name.
const MANIFESTS: [&str; 7] = [
    "package.json",
    "pyproject.toml",
    "composer.json",
    "go.mod",
    "Cargo.toml",
    "pom.xml",
    "README.md",
];

/// The image that the service `name` builds, if any.
///
/// # Errors
/// Why the service has no image.
pub fn read(
    project: &Project<'_>,
    name: &str,
    keys: &Node,
    draft: &mut Draft,
) -> Result<Option<Image>, String> {
    // Beside a build, `image` only names the result.
    keys["image"].mark();
    let build = &keys["build"];
    let is_remote = build["context"].text().is_some_and(|it| matches(r"\A(\w+://|git@)", it));
    if is_remote && keys["image"].is_null() {
        return Err("it is built from another repository".to_owned());
    }
    if build.is_null() || is_remote {
        return match keys["image"].text() {
            Some(image) if matches(r"\A[A-Za-z0-9]([A-Za-z0-9_./:@-]*[A-Za-z0-9])?\z", image) => {
                Ok(None)
            }
            _ => Err("it has neither `build` nor a complete `image`".to_owned()),
        };
    }
    if !build["dockerfile_inline"].is_null() {
        return Err("its Dockerfile is inline; move that into a file".to_owned());
    }
    let outside = "its build is outside the repository";
    let context = build["context"].convert(|path| project.enter(path)).ok_or(outside)?;
    let path = build["dockerfile"].convert(|path| context.locate(path)).ok_or(outside)?;
    let target = build["target"].convert(|it| Some(it.to_owned())).filter(|it| !it.is_empty());
    let mut image = ImageBuild { path, context: context.folder, target, ..ImageBuild::default() };
    for (argument, node) in build["args"].entries() {
        let Some(text) = node.text() else { continue };
        let value = variables::concealed(draft, argument, text);
        if has_secrets(&value) {
            node.mark();
            draft.skip(format!(
                "{name}.build.args.{argument}: an image would keep this secret; mount it"
            ));
        } else if !value.is_empty() || !node.is_open {
            node.mark();
            image.args.insert(argument.to_owned(), value);
        }
    }
    Image::read(project, image, draft).map(Some)
}

/// Lets the services that run a built image by its tag share that build.
pub fn follow_tags(entries: &mut [Entry<'_>]) {
    let tagged = |entry: &Entry<'_>| Some((entry.ready_image.clone()?, entry.built.clone()?));
    let builds = Vec::from_iter(entries.iter().filter_map(tagged));
    let full = |tag: &str| tag.strip_suffix(":latest").unwrap_or(tag).to_owned();
    for entry in entries.iter_mut() {
        let Some(wanted) = entry.image().map(full) else { continue };
        entry.built = builds.iter().find(|(tag, _)| full(tag) == wanted).map(|(_, it)| it.clone());
    }
}

/// The names that the project gives itself.
pub fn own_names(project: &Project<'_>) -> Vec<String> {
    let name_in = |file: &&str| capture(OWN_NAME, &project.read(file));
    MANIFESTS.iter().filter_map(name_in).map(|name| name_from(&name)).collect()
}

/// Builds the project's Dockerfile in place of the image that the project has published, so that
/// a push deploys its code.
pub fn prefer_own_code(project: &Project<'_>, entries: &mut [Entry<'_>], draft: &mut Draft) {
    let names = own_names(project);
    let is_own = |entry: &Entry<'_>| {
        let is_named_so = |image| names.contains(&name_from(short_name(image)));
        entry.store().is_none() && entry.image().is_some_and(is_named_so)
    };
    let Some(published) = entries.iter().find(|it| is_own(it)).map(|it| it.base().to_owned())
    else {
        return;
    };
    let Some(mut build) = dockerfile::find(project) else { return };
    let read = |build: &ImageBuild| Image::read(project, build.clone(), &mut Draft::default()).ok();
    let Some(mut image) = read(&build) else { return };
    // A file that makes several images names its stages after them.
    let stage = short_name(&published).to_owned();
    if build.target.is_none() && image.summary.stages.contains(&stage) {
        build.target = Some(stage);
        image = read(&build).unwrap_or(image);
    }
    if image.summary.refusal.is_some() || !image.copies_files() {
        return;
    }

    for entry in entries.iter_mut().filter(|entry| entry.image() == Some(&published)) {
        entry.built = Some(image.clone());
    }
    draft.check(format!("{} is built in place of the published image {published}", build.path));
}

/// Completes the build of the draft's services. An only image becomes that of `[build]`.
pub fn install(project: &Project<'_>, entries: &[Entry<'_>], draft: &mut Draft) {
    let mut images: Vec<&Image> = Vec::new();
    for image in entries.iter().filter_map(|entry| entry.built.as_ref()) {
        let is_run = draft.programs().any(|it| it.build.as_ref() == Some(&image.build));
        if is_run && images.iter().all(|earlier| earlier.build != image.build) {
            images.push(image);
        }
    }
    images.iter().for_each(|image| image.install(project, draft));

    let is_inside = |path: &String| format!("{path}/").starts_with(&format!("{}/", project.folder));
    let contexts = images.iter().map(|image| &image.build.context);
    if contexts.chain(draft.programs().flat_map(|it| it.files.keys())).all(is_inside) {
        draft.watched.clone_from(&project.folder);
    }
    let builds_no_service = draft.services.iter().all(|service| service.build.is_none());
    if builds_no_service && dockerfile::has_own_code(project) {
        draft.check_first(
            "NO PUSH DEPLOYS YOUR CODE: the services run ready images, and not the code of this \
             repository; if it builds one of them, give that service `build` in place of `image`",
        );
    }
    if let [only] = images[..]
        && draft.accessories.iter().all(|accessory| accessory.build.is_none())
    {
        draft.build.dockerfile = Some(only.build.clone());
        draft.services.iter_mut().for_each(|service| service.build = None);
    }
}
