//! Updates of a route table, which servers send and gateways apply.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use swell_records::{domain::Sites, rollout::Split};
use swell_values::service::ServiceKey;

use super::table::{RouteTable, RoutesHash, ServiceRoute};
use crate::desired::StateVersion;

/// The maximum number of frames in one update. With frames of 4 MiB, this limits a table to 1 GiB.
pub const UPDATE_FRAMES_MAX: usize = 256;

/// An upper bound on the bytes that an instance takes in a frame.
const INSTANCE_BYTES_MAX: usize = 400;

/// An upper bound on the bytes that a service or a release takes in a frame, not counting instances
/// and host names.
const ENTRY_BYTES_MAX: usize = 512;

/// An incremental change of a route table, or a complete table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteUpdate {
    /// State version of the table to which this update applies. `None` for a complete table.
    pub from: Option<StateVersion>,
    /// State version of the table after the change.
    pub to: StateVersion,
    /// Hash of the table after the change.
    pub hash: RoutesHash,
    /// Changed services, with all of their instances.
    pub services: BTreeMap<ServiceKey, Arc<ServiceRoute>>,
    /// Services that the table no longer has.
    pub removed: BTreeSet<ServiceKey>,
    /// All domains and maintenance pages. `None` if they are unchanged, or if a complete table has
    /// none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<Arc<Sites>>,
    /// Whether the update continues in the next frame. It is applied once it is complete.
    pub more: bool,
}

/// Why an update was not applied. The table stays as it was.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// The update is not newer than the table: the server lags behind.
    #[error("the routes of state version {offered} are not newer than the current ones, {current}")]
    Outdated { offered: StateVersion, current: StateVersion },
    /// The update is based on a different state version than the table has.
    #[error("the update changes routes of state version {from}, not the current ones, {current}")]
    Gap { from: StateVersion, current: StateVersion },
    /// The updated table differs from the server's.
    #[error("the routes of state version {to} do not have the hash that the server announced")]
    HashDiffers { to: StateVersion },
    /// Frames of different updates are mixed, or there are more than [`UPDATE_FRAMES_MAX`].
    #[error("the frames of the update to state version {to} do not belong together")]
    Frames { to: StateVersion },
}

impl UpdateError {
    /// Whether the gateway needs all routes from the server.
    pub fn needs_snapshot(&self) -> bool {
        !matches!(self, UpdateError::Outdated { .. })
    }
}

impl RouteUpdate {
    /// An update that contains all of `table` and replaces the receiver's table.
    pub fn snapshot(table: &RouteTable) -> Self {
        Self {
            from: None,
            to: table.state_version,
            hash: table.hash(),
            services: table.services().clone(),
            removed: BTreeSet::new(),
            sites: (!table.sites().is_empty()).then(|| Arc::clone(table.sites())),
            more: false,
        }
    }

    /// Adds the next frame of the same update.
    ///
    /// # Errors
    /// [`UpdateError::Frames`] when `next` belongs to another update, or this one was complete.
    pub fn add_frame(&mut self, next: RouteUpdate) -> Result<(), UpdateError> {
        if !self.more || (next.from, next.to, next.hash) != (self.from, self.to, self.hash) {
            return Err(UpdateError::Frames { to: next.to });
        }
        self.services.extend(next.services);
        self.removed.extend(next.removed);
        self.sites = next.sites.or(self.sites.take());
        self.more = next.more;
        Ok(())
    }

    /// Splits the update into frames of at most `bytes_max`. A service that is larger has a frame
    /// of its own.
    pub fn into_frames(self, bytes_max: usize) -> Vec<RouteUpdate> {
        let from = self.from;
        let to = self.to;
        let hash = self.hash;
        let empty = || RouteUpdate {
            from,
            to,
            hash,
            services: BTreeMap::new(),
            removed: BTreeSet::new(),
            sites: None,
            more: true,
        };

        let mut frames = Vec::new();
        if self.sites.is_some() {
            // The limits on domains and maintenance keep them within one frame.
            frames.push(RouteUpdate { sites: self.sites, ..empty() });
        }

        let mut frame = empty();
        let mut bytes = 0;
        let mut begin_frame_for = |frame: &mut RouteUpdate, size: usize| {
            if bytes > 0 && bytes + size > bytes_max {
                frames.push(std::mem::replace(frame, empty()));
                bytes = 0;
            }
            bytes += size;
        };

        for (key, route) in self.services {
            begin_frame_for(&mut frame, service_bytes_max(&route));
            frame.services.insert(key, route);
        }
        for key in self.removed {
            begin_frame_for(&mut frame, ENTRY_BYTES_MAX);
            frame.removed.insert(key);
        }

        frame.more = false;
        frames.push(frame);
        frames
    }
}

fn service_bytes_max(route: &ServiceRoute) -> usize {
    let instances: usize = route.releases.values().map(Vec::len).sum();
    let of_split = |split: &Split| {
        2 + split.services.len() + split.trial().map_or(0, |trial| trial.regions.len())
    };
    let globs = route.proxy.assets.as_ref().map_or(0, Vec::len);
    let settings = globs + route.proxy.callers.len();
    let entries = 1 + settings + route.releases.len() + route.split.as_deref().map_or(0, of_split);
    INSTANCE_BYTES_MAX * instances + ENTRY_BYTES_MAX * entries
}

impl RouteTable {
    /// Applies a complete `update`, and returns the affected services, including removed ones. The
    /// cost depends on the affected services, not on the size of the table.
    ///
    /// # Errors
    /// See [`UpdateError`]. The table is left unchanged.
    pub fn update(&mut self, update: RouteUpdate) -> Result<BTreeSet<ServiceKey>, UpdateError> {
        let current = self.state_version;
        let to = update.to;
        // A complete table with the current state version is accepted, because it repairs a gateway
        // whose hash differed.
        if to < current || (update.from.is_some() && to == current) {
            return Err(UpdateError::Outdated { offered: to, current });
        }

        let mut changes: BTreeMap<ServiceKey, Option<Arc<ServiceRoute>>> = match update.from {
            None => self.services().keys().map(|key| (key.clone(), None)).collect(),
            Some(from) if from == current => BTreeMap::new(),
            Some(from) => return Err(UpdateError::Gap { from, current }),
        };
        changes.extend(update.services.into_iter().map(|(key, route)| (key, Some(route))));
        changes.extend(update.removed.into_iter().map(|key| (key, None)));

        let sites = match update.from {
            None => Some(update.sites.unwrap_or_default()),
            Some(_) => update.sites,
        };
        let sites_before = sites.map(|sites| self.set_sites(sites));
        let before = self.replace(changes);
        if self.hash() != update.hash {
            if let Some(sites) = sites_before {
                self.set_sites(sites);
            }
            self.replace(before);
            return Err(UpdateError::HashDiffers { to });
        }
        self.state_version = to;
        Ok(before.into_keys().collect())
    }

    /// Replaces or removes services, and returns their previous routes.
    fn replace(
        &mut self,
        changes: BTreeMap<ServiceKey, Option<Arc<ServiceRoute>>>,
    ) -> BTreeMap<ServiceKey, Option<Arc<ServiceRoute>>> {
        let replace = |(key, route): (ServiceKey, Option<Arc<ServiceRoute>>)| {
            let before = self.remove(&key);
            if let Some(route) = route {
                self.insert(key.clone(), route);
            }
            (key, before)
        };
        changes.into_iter().map(replace).collect()
    }

    /// A copy of the table after a complete `update`.
    ///
    /// # Errors
    /// See [`UpdateError`].
    #[cfg(any(test, feature = "testing"))]
    pub fn updated(&self, update: RouteUpdate) -> Result<RouteTable, UpdateError> {
        let mut next = self.clone();
        next.update(update)?;
        Ok(next)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_values::ids::{NAME_BYTES_MAX, ReleaseId};

    use super::*;
    use crate::routing::{
        messages::{GatewayToServer, ServerToGateway},
        table::{Instance, InstanceState},
    };

    fn state_version(index: u64) -> StateVersion {
        StateVersion { cluster: 1, index }
    }

    fn key(number: u8) -> ServiceKey {
        format!("shop/production/web-{number}").parse().unwrap()
    }

    fn route(instances: u8) -> Arc<ServiceRoute> {
        let instance = |number| Instance {
            is_lost: false,
            target: format!("host-{number}").parse().unwrap(),
            region: "eu".into(),
            zone: "a".into(),
            address: ([10, 0, 0, number], 8080).into(),
            state: InstanceState::Serving,
        };
        let releases =
            BTreeMap::from([("shop@1".parse().unwrap(), (0..instances).map(instance).collect())]);
        Arc::new(ServiceRoute { releases, ..ServiceRoute::default() })
    }

    fn table(index: u64, instances: &[u8]) -> RouteTable {
        RouteTable::new(
            state_version(index),
            (0..).zip(instances).map(|(number, count)| (key(number), route(*count))),
        )
    }

    fn change(from: &RouteTable, to: &RouteTable) -> RouteUpdate {
        let changed =
            to.services().iter().filter(|(key, route)| from.services().get(*key) != Some(*route));
        RouteUpdate {
            from: Some(from.state_version),
            services: changed.map(|(key, route)| (key.clone(), Arc::clone(route))).collect(),
            removed: from
                .services()
                .keys()
                .filter(|key| !to.services().contains_key(*key))
                .cloned()
                .collect(),
            ..RouteUpdate::snapshot(to)
        }
    }

    #[test]
    fn updated_table_is_the_one_that_the_server_holds() {
        let before = table(3, &[1, 2, 3]);
        let after = table(5, &[1, 4]);
        let delta = change(&before, &after);
        assert_eq!((delta.services.len(), delta.removed.len()), (1, 1));
        assert_eq!(before.updated(delta).unwrap(), after);
        assert_eq!(RouteTable::default().updated(RouteUpdate::snapshot(&after)).unwrap(), after);
    }

    #[test]
    fn refused_update_leaves_the_table_as_it_was() {
        let before = table(3, &[1, 2, 3]);
        let after = table(5, &[1, 4]);
        let mut held = before.clone();
        for whole in [change(&before, &after), RouteUpdate::snapshot(&after)] {
            let wrong = RouteUpdate { hash: before.hash(), ..whole };
            assert_eq!(
                held.update(wrong),
                Err(UpdateError::HashDiffers { to: after.state_version })
            );
            assert_eq!(held, before);
        }

        assert_eq!(
            held.update(change(&before, &after)).unwrap(),
            BTreeSet::from([key(1), key(2)]),
            "one changed, one went"
        );
    }

    #[test]
    fn older_update_is_refused() {
        let held = table(5, &[1]);
        for offered in [table(4, &[]), table(5, &[1])] {
            let error = held.updated(change(&table(2, &[]), &offered)).unwrap_err();
            assert_eq!(
                error,
                UpdateError::Outdated {
                    offered: offered.state_version,
                    current: held.state_version
                }
            );
            assert!(!error.needs_snapshot());
        }

        assert!(held.updated(RouteUpdate::snapshot(&table(4, &[]))).is_err());
        assert!(
            held.updated(RouteUpdate::snapshot(&table(5, &[]))).is_ok(),
            "a gateway that lost track starts over"
        );

        let mut restored = table(1, &[]);
        restored.state_version = StateVersion { cluster: 2, index: 1 };
        assert!(
            held.updated(RouteUpdate::snapshot(&restored)).is_ok(),
            "a restored cluster counts its log anew"
        );
        assert!(restored.updated(RouteUpdate::snapshot(&held)).is_err());
    }

    #[test]
    fn update_of_another_table_asks_for_snapshot() {
        let before = table(3, &[1, 2]);
        let after = table(5, &[1, 3]);
        let gap = table(4, &[1, 2]).updated(change(&before, &after)).unwrap_err();
        assert_eq!(gap, UpdateError::Gap { from: state_version(3), current: state_version(4) });
        assert_eq!(
            gap.to_string(),
            "the update changes routes of state version 1.3, not the current ones, 1.4"
        );
        let differs = table(3, &[2, 2]).updated(change(&before, &after)).unwrap_err();
        assert_eq!(differs, UpdateError::HashDiffers { to: state_version(5) });
        assert!(gap.needs_snapshot() && differs.needs_snapshot());
    }

    #[test]
    fn large_update_is_sent_in_frames_and_joined() {
        let whole = RouteUpdate::snapshot(&table(9, &[100; 50]));
        let bytes_max = 200_000;
        let frames = whole.clone().into_frames(bytes_max);
        assert!(frames.len() > 2, "{}", frames.len());

        let messages = frames.into_iter().map(ServerToGateway::Routes);
        let mut received = messages.map(|message| {
            let frame = rmp_serde::to_vec_named(&message).unwrap();
            assert!(frame.len() <= bytes_max);
            match rmp_serde::from_slice(&frame).unwrap() {
                ServerToGateway::Routes(update) => update,
                other => panic!("{other:?}"),
            }
        });

        let mut joined = received.next().unwrap();
        received.for_each(|next| joined.add_frame(next).unwrap());
        assert_eq!(joined, whole);
        assert!(joined.add_frame(whole).is_err(), "it was complete");
    }

    #[test]
    fn small_services_share_a_frame_and_one_that_is_too_large_has_its_own() {
        let frames = RouteUpdate::snapshot(&table(9, &[200, 1, 1, 200])).into_frames(10_000);
        assert_eq!(Vec::from_iter(frames.iter().map(|frame| frame.services.len())), [1, 2, 1]);
    }

    #[test]
    fn frame_is_filled_up_to_its_limit() {
        let update = RouteUpdate {
            removed: (0..5).map(key).collect(),
            ..RouteUpdate::snapshot(&table(9, &[]))
        };
        assert_eq!(
            Vec::from_iter(
                update.into_frames(2 * ENTRY_BYTES_MAX).iter().map(|frame| frame.removed.len())
            ),
            [2, 2, 1]
        );
    }

    #[test]
    fn frames_keep_their_limit_with_the_longest_names_and_many_releases_or_none() {
        let long = "n".repeat(NAME_BYTES_MAX);
        let bytes_max = 16_000;
        let keys: Vec<ServiceKey> = (0..100)
            .map(|number| format!("{long}/{long}/{number:0NAME_BYTES_MAX$}").parse().unwrap())
            .collect();
        let release = |number: u64| format!("{long}@{number}").parse::<ReleaseId>().unwrap();
        for releases in [0, 20] {
            let releases = (1..=releases).map(|number| (release(number), Vec::new())).collect();
            let route = Arc::new(ServiceRoute { version: 1, releases, ..ServiceRoute::default() });
            let update = RouteUpdate {
                services: keys.iter().map(|key| (key.clone(), Arc::clone(&route))).collect(),
                ..RouteUpdate::snapshot(&table(9, &[]))
            };
            for frame in update.into_frames(bytes_max) {
                let bytes = rmp_serde::to_vec_named(&ServerToGateway::Routes(frame)).unwrap().len();
                assert!(bytes <= bytes_max, "{bytes} bytes for {route:?}");
            }
        }
    }

    #[test]
    fn messages_are_equal_after_messagepack() {
        let routed = GatewayToServer::Routed { state_version: state_version(7) };
        assert_eq!(
            rmp_serde::from_slice::<GatewayToServer>(&rmp_serde::to_vec_named(&routed).unwrap())
                .unwrap(),
            routed
        );
    }
}
