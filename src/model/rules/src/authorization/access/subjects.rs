//! Finds the resource behind a subject, an event or an artifact, and asks the decision whether a
//! principal may read it. Every function fails if state cannot be read.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use swell_records::{
    build::Build,
    domain::Domain,
    event::{Event, EventKind},
    image::StoredImage,
    release::{Artifact, Release},
    rollout::{DeploymentByPipeline, RolloutHead, deployed::records_of_accessories},
    tables::{Key, ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
    task::TaskRun,
    team::{Scope, Team},
};
use swell_values::{
    event_seq::EventSeq,
    ids::{PipelineName, TeamName},
    subject::Subject,
};

use super::{Permission, Resource, Rights};

/// Limits the search for a principal's own release of an artifact that another team built first.
const SEARCHED_PIPELINES_MAX: usize = 100;
const SEARCHED_RELEASES_MAX: usize = 20;

impl Resource {
    /// The resource that `subject` counts as. None if state does not tell whose it is.
    pub fn of<T: ReadTables>(tables: &T, subject: &Subject) -> Result<Option<Self>, TablesError> {
        Ok(match subject {
            Subject::Cluster
            | Subject::Forge(_)
            | Subject::Environment(_)
            | Subject::Target(_)
            | Subject::Runner(_)
            | Subject::Gateway(_) => Some(Self::Site),
            Subject::Team(name) => Some(Self::Team(name.clone())),
            Subject::Repository(name) => Some(Self::Repository(name.clone())),
            Subject::Pipeline(name) => Some(Self::Pipeline(name.clone())),
            Subject::Release(id) => Some(Self::Pipeline(id.pipeline.clone())),
            Subject::Secret(id) => id.pipeline.clone().map(Self::Pipeline),
            Subject::Image(name) => Some(Self::Image(name.clone())),
            Subject::Build(id) => {
                tables.get::<Build>(&key(id.0))?.map(|build| Self::Pipeline(build.pipeline))
            }
            Subject::Artifact(digest) => {
                let artifact: Option<Artifact> = tables.get(&key(digest.hex().as_str()))?;
                artifact.map(|artifact| Self::Pipeline(artifact.pipeline))
            }
            Subject::Rollout(id) => {
                let rollout: Option<RolloutHead> = tables.get(&key(id.0))?;
                rollout.map(|rollout| Self::deployment(&rollout.environment, &rollout.pipeline))
            }
            Subject::Task(id) => {
                let run: Option<TaskRun> = tables.get(&key(id.0))?;
                run.map(|run| Self::deployment(&run.environment, &run.release.pipeline))
            }
            Subject::Archive
            | Subject::Scheduler
            | Subject::Token(_)
            | Subject::Person(_)
            | Subject::Certificate(_)
            | Subject::Domain(_) => None,
        })
    }
}

impl Rights {
    /// Whether the principal may read the pipeline of this name, even if it was removed.
    pub fn sees_pipeline<T: ReadTables>(
        &self,
        tables: &T,
        name: &PipelineName,
    ) -> Result<bool, TablesError> {
        self.allows(tables, Permission::Read, &Resource::Pipeline(name.clone()))
    }

    /// Whether the principal may read every team. Only then may it read what could concern any
    /// team, such as the record of a refused request.
    pub fn sees_all_teams<T: ReadTables>(&self, tables: &T) -> Result<bool, TablesError> {
        let is_site_wide = self.grants().iter().any(|grant| grant.scope == Scope::AllTeams);
        if is_site_wide || self.is_administrator() {
            return Ok(true);
        }

        Ok(!Team::are_several(tables)?
            && self.allows(tables, Permission::Read, &Resource::Team(TeamName::default()))?
            && self.visible(tables)?.is_all())
    }

    /// Whether the principal may know of `subject`.
    pub fn sees<T: ReadTables>(&self, tables: &T, subject: &Subject) -> Result<bool, TablesError> {
        match self.sees_owner(tables, subject)? {
            Some(is_seen) => Ok(is_seen),
            None => self.sees_all_teams(tables),
        }
    }

    /// None if `subject` has no known owner.
    fn sees_owner<T: ReadTables>(
        &self,
        tables: &T,
        subject: &Subject,
    ) -> Result<Option<bool>, TablesError> {
        if self.is_administrator() {
            return Ok(Some(true));
        }
        if let Subject::Certificate(host) = subject {
            return Ok(self.visible_hosts(tables)?.contains(host).then_some(true));
        }

        let resource = Resource::of(tables, subject)?;
        resource.map(|resource| self.allows(tables, Permission::Read, &resource)).transpose()
    }

    /// The domains of the pipelines that the principal may read, and the base domains.
    pub fn visible_domains<T: ReadTables>(&self, tables: &T) -> Result<Vec<Domain>, TablesError> {
        let visible = self.visible(tables)?;
        let sees_site = self.allows(tables, Permission::Read, &Resource::Site)?;

        let mut domains = Domain::all(tables)?;
        domains.retain(|domain| {
            domain.site.target.pipeline().map_or(sees_site, |name| visible.pipeline(name))
        });
        Ok(domains)
    }

    /// The hosts of [`Rights::visible_domains`], whose certificates the principal may see.
    pub fn visible_hosts<T: ReadTables>(
        &self,
        tables: &T,
    ) -> Result<BTreeSet<String>, TablesError> {
        let domains = self.visible_domains(tables)?;
        Ok(domains.iter().map(|domain| domain.site.name.host().to_owned()).collect())
    }

    /// The artifact as the principal may see it. Two teams can build the same bytes, and the second
    /// then sees its own release as their origin.
    pub fn visible_artifact<T: ReadTables>(
        &self,
        tables: &T,
        artifact: Artifact,
    ) -> Result<Option<Artifact>, TablesError> {
        if self.sees_pipeline(tables, &artifact.pipeline)? {
            return Ok(Some(artifact));
        }

        let pipelines = self.listed_pipelines(tables, None)?.unwrap_or_default();
        for pipeline in pipelines.into_iter().take(SEARCHED_PIPELINES_MAX) {
            let newest_first = Scan::prefix(key(pipeline.as_str())).backwards();
            let releases: Vec<Release> = tables.scan(&newest_first, SEARCHED_RELEASES_MAX)?;
            let own =
                releases.into_iter().find(|release| release.delivered().contains(&artifact.digest));
            if let Some(Release { commit, created_at, .. }) = own {
                return Ok(Some(Artifact { pipeline, commit, created_at, ..artifact }));
            }
        }
        Ok(None)
    }

    /// The image without the names that other teams have given it.
    pub fn with_visible_names<T: ReadTables>(
        &self,
        tables: &T,
        mut image: StoredImage,
    ) -> Result<StoredImage, TablesError> {
        for name in std::mem::take(&mut image.names) {
            if self.sees(tables, &Subject::Image(name.to_string()))? {
                image.names.insert(name);
            }
        }
        Ok(image)
    }

    /// The pipelines that a list covers, by name: the `wanted` one unless it is hidden, or else all
    /// that the principal may read, with their accessories. None if the list needs no filter.
    pub fn listed_pipelines<T: ReadTables>(
        &self,
        tables: &T,
        wanted: Option<&PipelineName>,
    ) -> Result<Option<Vec<PipelineName>>, TablesError> {
        if let Some(name) = wanted {
            let is_seen = self.sees_pipeline(tables, name)?;
            return Ok(Some(if is_seen { vec![name.clone()] } else { Vec::new() }));
        }

        let visible = self.visible(tables)?;
        if visible.is_all() {
            return Ok(None);
        }

        let mut names = BTreeSet::new();
        for name in visible.existing_pipelines(tables)? {
            let accessories: Vec<DeploymentByPipeline> =
                records_of_accessories(tables, &Key::all(), &name, SCAN_RECORDS_MAX)?;
            names.extend(accessories.into_iter().map(|place| place.pipeline));
            names.insert(name);
        }
        Ok(Some(names.into_iter().collect()))
    }

    /// Those of `events` that the principal may not see. `tables` must not be older than they are.
    pub fn hidden_events<'e, T: ReadTables>(
        &self,
        tables: &T,
        events: impl IntoIterator<Item = &'e Event>,
    ) -> Result<BTreeSet<EventSeq>, TablesError> {
        let mut hidden = BTreeSet::new();
        if self.is_administrator() {
            return Ok(hidden);
        }

        let mut without_owner = Vec::new();
        let mut answers = BTreeMap::new();
        for event in events {
            let Some(subject) = deciding_subject(event) else {
                without_owner.push(event.seq);
                continue;
            };
            let answer = match answers.entry(subject.to_string()) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => *new.insert(self.sees_owner(tables, &subject)?),
            };
            match answer {
                Some(true) => {}
                Some(false) => hidden.extend([event.seq]),
                None => without_owner.push(event.seq),
            }
        }

        if !without_owner.is_empty() && !self.sees_all_teams(tables)? {
            hidden.extend(without_owner);
        }
        Ok(hidden)
    }
}

/// The subject whose readers may see `event`. None if the event may concern any team.
fn deciding_subject(event: &Event) -> Option<Subject> {
    if matches!(event.kind, EventKind::AccessDenied | EventKind::FleetInstancesChanged) {
        return None;
    }
    match event.pipeline() {
        Some(name) => name.parse().ok().map(Subject::Pipeline),
        None => Some(event.subject.clone()),
    }
}
