//! Finds the value that a name in a pipeline file refers to. Whether its use is allowed is decided
//! elsewhere.

use swell_records::{
    secret::{Entry, Secret, Version, VersionId},
    tables::{ReadTables, TablesError},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    secret::SecretId,
};

/// The secrets that one name can refer to: the pipeline's own, and then the shared one.
pub(crate) struct Candidates(Vec<Secret>);

/// A version, with the secret and the entry that contain it.
#[derive(Clone, Copy)]
pub(crate) struct Choice<'s> {
    pub id: &'s SecretId,
    pub entry: &'s Entry,
    pub version: &'s Version,
}

impl Choice<'_> {
    /// Whether this is the version that `pin` names.
    pub fn is(&self, pin: Option<(&SecretId, u32)>) -> bool {
        pin == Some((self.id, self.version.number))
    }

    pub fn version_id(&self) -> VersionId {
        VersionId { secret: self.id.clone(), number: self.version.number }
    }
}

impl Candidates {
    /// Reads the secrets called `name` that have a value.
    pub fn load<T: ReadTables>(
        tables: &T,
        pipeline: Option<&PipelineName>,
        name: &str,
    ) -> Result<Self, TablesError> {
        let mut shared: Option<Secret> = tables.get(&Secret::key_in(None, name))?;
        let mut own: Option<Secret> = None;
        if let Some(pipeline) = &pipeline.map(PipelineName::owner) {
            own = tables.get(&Secret::key_in(Some(pipeline), name))?;
            // Values that are not shared with this pipeline must not hide its own.
            if let Some(shared) = &mut shared
                && own.as_ref().is_some_and(|own| !own.entries.is_empty())
            {
                shared.entries.retain(|entry| entry.scope.pipelines.contains(pipeline));
            }
        }
        Ok(Self(own.into_iter().chain(shared).filter(|one| !one.entries.is_empty()).collect()))
    }

    /// Only `secret`, whatever else has its name.
    pub fn only(secret: &Secret) -> Self {
        Self(vec![secret.clone()])
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All versions, including revoked ones.
    pub fn all_versions(&self) -> impl Iterator<Item = &Version> {
        self.0.iter().flat_map(|secret| &secret.entries).flat_map(|entry| &entry.versions)
    }

    /// Chooses the newest unrevoked version for which `is_pinned` holds, or else the current one. A
    /// value for `environment` precedes a general value, even if only the general one is the
    /// pipeline's own.
    pub fn choose(
        &self,
        environment: Option<&EnvironmentName>,
        is_pinned: impl Fn(&Choice<'_>) -> bool,
    ) -> Option<Choice<'_>> {
        let choices = self.choices(environment);
        choices.iter().copied().find(is_pinned).or(choices.first().copied())
    }

    /// The unrevoked versions for `environment`, in the order in which [`Self::choose`] tries them.
    pub fn choices(&self, environment: Option<&EnvironmentName>) -> Vec<Choice<'_>> {
        let mut choices = Vec::new();
        for wanted in [environment, None] {
            for secret in &self.0 {
                let Some(entry) = secret.entry(wanted) else { continue };
                choices.extend(entry.usable().map(|version| Choice {
                    id: &secret.id,
                    entry,
                    version,
                }));
            }
        }
        choices
    }

    /// The version that a new release gets.
    pub fn current(&self, environment: Option<&EnvironmentName>) -> Option<Choice<'_>> {
        self.choose(environment, |_| false)
    }
}
