//! Shows an approver where a release came from, and how it differs from the one that it replaces.

use serde_json::{Value, json};
use swell_api::{
    build::{difference::DifferenceView, release::ReleaseView},
    rollout::review::ReviewView,
};
use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::Build,
    fleet::Environment,
    release::{Release, release_key},
    rollout::{Deployment, RolloutHead, RolloutState},
    secret::ReleaseSecrets,
    tables::{ReadTables, TablesError, key},
    token::grant::joined,
};
use swell_values::ids::{DeploymentId, EnvironmentName};

use crate::fleet::sharing_warnings;

/// The review of `rollout`, whose release is `release`.
pub fn review_view<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    release: &Release,
) -> Result<ReviewView, TablesError> {
    let environment = &rollout.environment;
    let stable = replaced_release(tables, rollout)?;
    let after = Parts::of(tables, release, environment)?;
    let before = match &stable {
        Some(stable) => Parts::of(tables, stable, environment)?,
        None => Parts { settings: json!(PipelineFile::default()), ..Parts::default() },
    };

    let proven_ref = ReleaseSecrets::load(tables, &release.id)?.git_ref;
    let mut warnings = warnings(release, proven_ref.is_some());
    if let Some(environment) = tables.get::<Environment>(&key(environment.as_str()))? {
        warnings.extend(sharing_warnings(tables, &environment)?);
    }

    let mut settings = DifferenceView::between(&before.settings, &after.settings);
    for change in &mut settings {
        reveal_escapes(&mut change.to);
    }

    Ok(ReviewView {
        release: ReleaseView::brief(release),
        stable: stable.as_ref().map(ReleaseView::brief),
        environment: environment.to_string(),
        origin: origin(tables, release, proven_ref)?,
        warnings,
        rehearsals: crate::rehearsal::of_release(tables, rollout)?,
        settings,
        secrets: DifferenceView::between(&before.secrets, &after.secrets),
        images: DifferenceView::between(&before.images, &after.images),
    })
}

/// Replaces control characters. Clients drop escape sequences, which would hide the text in them.
fn reveal_escapes(value: &mut Value) {
    let is_hidden = |c: char| c.is_control() && !c.is_ascii_whitespace();
    match value {
        Value::String(text) => *text = text.replace(is_hidden, "\u{fffd}"),
        Value::Array(items) => items.iter_mut().for_each(reveal_escapes),
        Value::Object(fields) => fields.values_mut().for_each(reveal_escapes),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// The stable release may change while a rollout waits.
fn replaced_release<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Option<Release>, TablesError> {
    let mut stable = rollout.stable.clone();
    if rollout.state == RolloutState::Blocked {
        let id = DeploymentId::new(&rollout.pipeline, &rollout.environment);
        stable = Deployment::load(tables, &id)?.stable;
    }
    stable.map_or(Ok(None), |id| tables.get(&release_key(&id)))
}

/// The parts of a release that are compared.
#[derive(Default)]
struct Parts {
    settings: Value,
    secrets: Value,
    images: Value,
}

impl Parts {
    fn of<T: ReadTables>(
        tables: &T,
        release: &Release,
        environment: &EnvironmentName,
    ) -> Result<Self, TablesError> {
        let mut build: Option<Build> = tables.get(&key(release.build.0))?;
        let attempt = build.as_mut().and_then(|build| build.attempts.pop());
        let mut images = json!({ "build": attempt.and_then(|attempt| attempt.facts.image) });

        let mut file = release.file.clone();
        if let Some(built) = file.build.pinned.take() {
            images["built"] = json!(built.image.digest);
            images["base"] = json!(built.bases);
        }
        for (name, built) in std::mem::take(&mut file.build.pinned_others) {
            images["built for"][name] = json!({ "image": built.image.digest, "base": built.bases });
        }
        file.environment.retain(|name, _| name == environment);
        file.deploy.retain(|name, _| name == environment);
        for (name, service) in &mut file.service {
            let digest = service.pinned.take().map(|image| image.digest);
            images["service"][name.as_str()] = json!(digest);
        }

        for (name, accessory) in &mut file.accessory {
            let digest = accessory.pinned.take().map(|image| image.digest);
            images["accessory"][name.as_str()] = json!(digest);
        }

        let pins = ReleaseSecrets::load(tables, &release.id)?.pins;
        Ok(Self { settings: json!(file), secrets: json!(pins.get(environment)), images })
    }
}

fn origin<T: ReadTables>(
    tables: &T,
    release: &Release,
    proven_ref: Option<String>,
) -> Result<Vec<String>, TablesError> {
    if let Some(uploader) = &release.uploaded_by {
        return Ok(vec![format!("uploaded by {}, and not built here", uploader.name)]);
    }

    let of_ref = proven_ref.map(|git_ref| format!(" of {git_ref}")).unwrap_or_default();
    let commit = release.commit.as_str();
    let mut lines =
        vec![format!("built here by {} from commit {commit:.12}{of_ref}", release.build)];
    if !release.authors.names.is_empty() {
        lines.push(format!("pushed or requested by {}", joined(&release.authors.names)));
    }

    let build: Option<Build> = tables.get(&key(release.build.0))?;
    if let Some(earlier) = build.and_then(|build| build.reuse.unchanged_since) {
        lines.push(format!("reuses the artifact of {earlier}, which had the same inputs"));
    }
    lines.push(match &release.lineage {
        lineage if lineage.is_cold() => "built without caches".to_owned(),
        lineage if lineage.builds.is_empty() => "built with caches of unknown origin".to_owned(),
        lineage => format!("built with the caches of {}", joined(&lineage.builds)),
    });
    Ok(lines)
}

fn warnings(release: &Release, is_ref_proven: bool) -> Vec<String> {
    let Release { git_ref, reconfigured_by, .. } = release;
    let commit = release.commit.as_str();
    let mut all = Vec::new();
    if release.uploaded_by.is_some() {
        all.push(format!("the upload claims commit {commit:.12}, which nobody has verified"));
    } else if !is_ref_proven {
        all.push(format!("this release is not known to come from {git_ref}"));
    }

    if !reconfigured_by.is_empty() {
        let names = joined(reconfigured_by.iter().map(|by| &by.name));
        all.push(format!("{names} changed the settings without a commit"));
    }
    all
}
