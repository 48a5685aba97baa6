//! Says why an image is missing, and which commands provide it.

use swell_rules::artifact::image::{
    pulls::NotPulled,
    quota::{TEAM_BYTES_MAX, TEAM_IMAGES_MAX},
};
use swell_values::{digest::Digest, image::ImageName};
use swell_wire::build::images::MissingImage;

fn import(name: &ImageName) -> String {
    format!("`swell image import FILE --name {name}`")
}

/// An image that the rules do not let servers pull.
pub(crate) fn refused(name: &ImageName, why: &NotPulled) -> MissingImage {
    let import = import(name);
    let (why, remedy) = match why {
        NotPulled::NoReference if name.as_str().parse::<Digest>().is_ok() => (
            "a digest alone names no registry".to_owned(),
            "write NAME@DIGEST, or have an administrator run `swell image import FILE`".to_owned(),
        ),
        NotPulled::NoReference => (
            "no registry can have an image of this name".to_owned(),
            format!("correct the name, or have an administrator run {import}"),
        ),
        NotPulled::OwnName(team) => (
            format!("names that begin with `{team}/` are the team's own, and are never pulled"),
            format!("an owner of the team runs {import}; for Docker Hub, write docker.io/{name}"),
        ),
        NotPulled::NoRegistry(host) => (
            format!("it would come from {host}, which is not an allowed registry"),
            format!("an administrator runs `swell registry add {host}`, or {import}"),
        ),
        NotPulled::NoSource { team, address } => (
            format!("its registry is private, and {address} is not a source of team {team}"),
            format!("an administrator runs `swell team allow {team} --source {address}`"),
        ),
        NotPulled::Quota(team) => (
            format!(
                "team {team} has reached its limit of {TEAM_IMAGES_MAX} images or {TEAM_BYTES_MAX}"
            ),
            format!(
                "an administrator removes some of `swell image ls` with `swell image rm`, or runs \
                 `swell image pull {name}`"
            ),
        ),
        NotPulled::StoreFull => (
            "the servers have too little disk space to pull it".to_owned(),
            "an administrator frees space as `swell doctor` says".to_owned(),
        ),
    };
    MissingImage { name: name.clone(), why, remedy }
}

/// An image that only a build of a fork has asked for.
pub(crate) fn of_fork(name: &ImageName) -> MissingImage {
    MissingImage {
        name: name.clone(),
        why: "servers pull nothing for a pull request from a fork".to_owned(),
        remedy: format!("an administrator runs `swell image pull {name}`"),
    }
}

/// An image whose pull failed.
pub(super) fn failed(name: &ImageName, why: &str) -> MissingImage {
    MissingImage {
        name: name.clone(),
        why: format!("it could not be pulled {why}"),
        remedy: format!(
            "check the name and `swell registry ls`, or have an administrator run {}",
            import(name)
        ),
    }
}
