//! Reads a build or a rollout by its id, and gives its outcome an exit code.

use crate::failure::{Exit, Failure, Result};
use swell_api::progress::resource::{Ending, FollowedResource};
use swell_client::{Answer, Client, api};
use swell_values::ids::{BuildId, RolloutId};

/// The kind of resource that an id names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceKind {
    /// Named by an id such as `b42`.
    Build,
    /// Named by an id such as `r7`.
    Rollout,
}

impl ResourceKind {
    /// The kind that `id` names, if it is an id at all.
    pub fn of(id: &str) -> Option<Self> {
        if id.parse::<BuildId>().is_ok() {
            Some(Self::Build)
        } else if id.parse::<RolloutId>().is_ok() {
            Some(Self::Rollout)
        } else {
            None
        }
    }

    /// The kind of `resource`.
    pub fn of_resource(resource: &FollowedResource) -> Self {
        match resource {
            FollowedResource::Build(_) => Self::Build,
            FollowedResource::Rollout(_) => Self::Rollout,
        }
    }

    /// Like [`ResourceKind::of`], but fails with a message that shows the form of ids.
    pub fn named(id: &str) -> Result<Self> {
        Self::of(id).ok_or_else(|| {
            Failure::usage(format!("`{id}` is not the id of a build or rollout"))
                .hint("write an id such as b42 or r7; `swell status` shows those in progress, `swell history` all")
        })
    }

    /// Reads the resource `id`, with retries.
    pub async fn fetch(self, client: &Client, id: &str) -> Result<Answer<FollowedResource>> {
        Ok(match self {
            Self::Build => client.send(api::get_build(id)).await?.convert(),
            Self::Rollout => client.send(api::get_rollout(id)).await?.convert(),
        })
    }

    /// Reads the resource `id`, and asks each server at most once.
    pub async fn poll(self, client: &Client, id: &str) -> Result<Answer<FollowedResource>> {
        Ok(match self {
            Self::Build => client.send_once(api::get_build(id)).await?.convert(),
            Self::Rollout => client.send_once(api::get_rollout(id)).await?.convert(),
        })
    }

    /// The singular name, which is also the key in `--json` output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Build => "build",
            Self::Rollout => "rollout",
        }
    }

    /// The event subject of the resource `id`.
    pub fn subject(self, id: &str) -> String {
        format!("{}/{id}", self.name())
    }
}

/// The exit code for the outcome of `resource`. `None` while it is still running.
pub fn exit_of(resource: &FollowedResource) -> Option<Exit> {
    Some(match resource.ending()? {
        Ending::Succeeded => Exit::Done,
        Ending::Failed => Exit::Failed,
        Ending::RolledBack => Exit::RolledBack,
        Ending::RollbackFailed => Exit::RollbackFailed,
    })
}
