//! The frames of a target's desired state: how a server makes them, and how an agent puts them
//! together again.
//!
//! Changed releases usually fit into the frame of the update. Those that do not fit travel ahead of
//! it. The agent acts only on the last frame, so it never stops a deployment whose release has yet
//! to arrive. A server builds one frame at a time, from releases that all sessions share.

use std::{collections::BTreeMap, sync::Arc};

use swell_values::{
    digest::Digest,
    encoded,
    ids::{DeploymentId, PortName, ServiceName, TargetName},
};

use super::{PARTS_BYTES_MAX, PARTS_SINCE, pack};
use crate::{
    desired::{DesiredChange, DesiredHasher, DesiredRelease, DesiredTarget},
    protocol::ServerToAgent,
};

/// A release as it runs in an environment, shared by all targets that run it.
#[derive(Debug, Clone, PartialEq)]
pub struct SharedRelease {
    pub release: DesiredRelease,
    /// Identifies what all targets share: [`DesiredRelease::shared_hash`].
    pub hash: Digest,
    /// The most bytes that the release takes in a frame, with the ports of any target.
    bytes: usize,
}

impl SharedRelease {
    /// Hashes and measures `release`.
    pub fn new(release: DesiredRelease) -> Self {
        let widest = release.with_ports(|_, _| Some([u16::MAX; 2]));
        let bytes = encoded::length(&(release.deployment_id(), widest));
        Self { hash: release.shared_hash(), bytes, release }
    }
}

/// The release of one deployment, on its way to one target.
#[derive(Debug)]
pub struct Parcel {
    pub deployment: DeploymentId,
    pub shared: Arc<SharedRelease>,
    /// The numbers of the release's ports on that target.
    pub ports: Vec<(ServiceName, PortName, Vec<u16>)>,
}

impl Parcel {
    fn unpack(self) -> (DeploymentId, DesiredRelease) {
        let mut release = self.shared.release.clone();
        for (service, port, numbers) in self.ports {
            if let Some(service) = release.services.get_mut(&service) {
                service.ports.insert(port, numbers);
            }
        }
        (self.deployment, release)
    }
}

/// An update of a target's desired state that has not been divided into frames yet.
#[derive(Debug)]
pub struct Delivery {
    /// The update without any release.
    pub change: DesiredChange,
    /// The releases that the agent lacks, in the order of their deployments.
    pub parcels: Vec<Parcel>,
}

impl Delivery {
    /// The update that replaces whatever an agent has by `desired`.
    pub fn whole(mut desired: DesiredTarget) -> Self {
        let hash = desired.hash();
        let mut parcels = Vec::new();
        for (deployment, release) in std::mem::take(&mut desired.deployments) {
            let shared = Arc::new(SharedRelease::new(release));
            parcels.push(Parcel { deployment, shared, ports: Vec::new() });
        }
        Self { change: DesiredChange { desired, unchanged: Default::default(), hash }, parcels }
    }

    /// Whether an agent of the protocol `version` can take this update. If not, it must be sent one
    /// with all of its releases: an agent of version 0.2.0 forgets the others with the first part.
    pub fn suits(&self, version: u16) -> bool {
        let bytes: usize = self.parcels.iter().map(|parcel| parcel.shared.bytes).sum();
        version >= PARTS_SINCE || self.change.unchanged.is_empty() || bytes <= PARTS_BYTES_MAX
    }

    /// The frames for an agent of the protocol `version`, which the update must
    /// [suit](Self::suits).
    pub fn frames(self, version: u16) -> DesiredFrames {
        let batches = pack(self.parcels, |parcel| parcel.shared.bytes);
        DesiredFrames {
            has_parts: batches.len() > 1,
            batches: batches.into_iter(),
            change: Some(self.change),
            staged: (version < PARTS_SINCE).then(|| DesiredHasher::for_deployments(0)),
        }
    }
}

/// The frames of a [`Delivery`]. Each is built when it is asked for.
#[derive(Debug)]
pub struct DesiredFrames {
    batches: std::vec::IntoIter<Vec<Parcel>>,
    has_parts: bool,
    /// The last frame without its releases. None once that frame is built.
    change: Option<DesiredChange>,
    /// For an agent of version 0.2.0, the hash of the releases in the frames so far.
    staged: Option<DesiredHasher>,
}

impl Iterator for DesiredFrames {
    type Item = ServerToAgent;

    fn next(&mut self) -> Option<ServerToAgent> {
        let releases = self.batches.next()?.into_iter().map(Parcel::unpack).collect();
        if self.batches.len() > 0 {
            return Some(match &mut self.staged {
                Some(staged) => part_for_old_agent(releases, self.change.as_mut()?, staged),
                None => ServerToAgent::DesiredPart(releases),
            });
        }

        let mut change = self.change.take()?;
        change.desired.deployments = releases;
        if self.has_parts {
            return Some(ServerToAgent::DesiredChange(Box::new(change)));
        }
        Some(message_of(change))
    }
}

fn message_of(change: DesiredChange) -> ServerToAgent {
    if change.unchanged.is_empty() {
        ServerToAgent::Desired(change.desired)
    } else {
        ServerToAgent::DesiredChange(Box::new(change))
    }
}

/// Sends `releases` ahead of `last` to an agent of version 0.2.0, which knows no parts.
///
/// That agent's session takes each desired state as the base of the next update. Only then does the
/// agent check whose state it is, and it ignores the state of another target. So each part is a
/// desired state for a target of another name, which adds its releases to those of the part before.
/// The last frame has the right name, and lists the releases of all parts as unchanged.
fn part_for_old_agent(
    releases: BTreeMap<DeploymentId, DesiredRelease>,
    last: &mut DesiredChange,
    staged: &mut DesiredHasher,
) -> ServerToAgent {
    let unchanged = last.unchanged.clone();
    for (deployment, release) in &releases {
        staged.add(deployment, &release.shared_hash(), release.ports());
        last.unchanged.insert(deployment.clone());
    }

    let desired = DesiredTarget {
        state_version: last.desired.state_version,
        target: name_other_than(&last.desired.target),
        deployments: releases,
        assigned_by: BTreeMap::new(),
        kept: BTreeMap::new(),
    };
    message_of(DesiredChange { desired, unchanged, hash: staged.clone().finish() })
}

/// A name that explains itself in the log of the agent that ignores the part.
#[allow(clippy::expect_used)] // both texts are valid names
fn name_other_than(own: &TargetName) -> TargetName {
    let name = if own.as_str() == "more-parts-follow" { "part" } else { "more-parts-follow" };
    name.parse().expect("a valid name")
}

/// An update does not fit the desired state that the session had before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the update is based on a desired state that this agent does not have")]
pub struct UnknownBase;

/// Puts together the desired states that arrive in one session.
#[derive(Debug)]
pub struct Assembly {
    latest: Option<DesiredTarget>,
    parts: BTreeMap<DeploymentId, DesiredRelease>,
}

impl Assembly {
    /// Begins a session whose hello named the desired state `following`.
    pub fn new(following: Option<DesiredTarget>) -> Self {
        Self { latest: following, parts: BTreeMap::new() }
    }

    /// The last complete desired state.
    pub fn latest(&self) -> Option<&DesiredTarget> {
        self.latest.as_ref()
    }

    /// Takes the next frame, and returns the desired state that it completes. Ignores the frames of
    /// other subjects.
    pub fn add(&mut self, frame: ServerToAgent) -> Result<Option<DesiredTarget>, UnknownBase> {
        let whole = match frame {
            ServerToAgent::Desired(whole) => whole,
            ServerToAgent::DesiredChange(change) => self.complete(*change).ok_or(UnknownBase)?,
            ServerToAgent::DesiredPart(releases) => {
                self.parts.extend(releases);
                return Ok(None);
            }
            _ => return Ok(None),
        };
        self.latest = Some(whole.clone());
        Ok(Some(whole))
    }

    fn complete(&mut self, mut change: DesiredChange) -> Option<DesiredTarget> {
        change.desired.deployments.append(&mut self.parts);
        match &self.latest {
            Some(before) => change.complete(before),
            None => (change.desired.hash() == change.hash).then_some(change.desired),
        }
    }
}
