//! A simulated target on which every step takes effect at once, for the tests in the submodules.

mod departures;
mod failures;
mod histories;
mod releases;
mod scaling;
mod warm;

use std::collections::BTreeMap;

use super::*;
use crate::{
    config::refusal::Refusal,
    state::{
        journal::{Departure, Journal},
        reports::Confirmed,
    },
};
use swell_pipeline_file::{Health, Service, Start, Stop};
use swell_records::{
    fleet::{
        PortRange,
        observation::{InstanceState, Progress, TargetFailure},
    },
    rollout::split::Beside,
};
use swell_values::{
    ids::EnvironmentName,
    units::{ByteSize, Millis},
};
use swell_wire::desired::DesiredService;

const TIMING: Timing = Timing {
    restart_first: Millis(1_000),
    restart_most: Millis(60_000),
    stable_after: Millis(60_000),
    retry_first: Millis(30_000),
    retry_most: Millis(300_000),
    fetch_first: Millis(1_000),
    fetch_most: Millis(60_000),
    session_first: Millis(1),
    session_most: Millis(1),
};

fn service(start: Start, ports: &[u16]) -> DesiredService {
    let health = Health {
        port: Some("http".parse().unwrap()),
        http: Some("/".to_owned()),
        ..Health::default()
    };
    let settings = Service {
        command: vec!["x".to_owned()],
        start,
        health,
        stop: Stop::default(),
        ..Service::default()
    };
    DesiredService::new(settings, [("http".parse().unwrap(), ports.to_vec())].into())
}

/// Release `number`, with an `api` that starts beside and optionally a `worker` that starts in
/// place.
fn release(number: u64, with_worker: bool) -> DesiredRelease {
    let mut services: BTreeMap<ServiceName, DesiredService> =
        [("api".parse().unwrap(), service(Start::Beside, &[1, 2]))].into();
    if with_worker {
        services.insert("worker".parse().unwrap(), service(Start::InPlace, &[9]));
    }

    DesiredRelease {
        release: format!("shop@{number}").parse().unwrap(),
        environment: "test".parse().unwrap(),
        artifact: digest(number),
        artifact_size: ByteSize(1),
        unpacked_size: ByteSize(1),
        manifest: Digest([0; 32]),
        services,
        beside: None,
        healing: None,
        switch: None,
    }
}

/// Release `number`, with an `api` that starts beside, and a `mailer` and a `worker` that start in
/// place.
fn release_with_two_in_place(number: u64) -> DesiredRelease {
    let mut release = release(number, true);
    release.services.insert("mailer".parse().unwrap(), service(Start::InPlace, &[8]));
    release
}

/// `release`, with the `api` of release `earlier` beside it.
fn beside(release: DesiredRelease, earlier: u64) -> DesiredRelease {
    let beside = Beside {
        release: format!("shop@{earlier}").parse().unwrap(),
        services: ["api".parse().unwrap()].into(),
    };
    DesiredRelease { beside: Some(beside), ..release }
}

fn digest(number: u64) -> Digest {
    Digest([number as u8; 32])
}

fn failure() -> TargetFailure {
    let text = String::new;
    TargetFailure {
        service: None,
        missing_data: None,
        reason: text(),
        hint: text(),
        exit: None,
        probe: None,
        output: text(),
        output_blob: None,
    }
}

/// A target on which steps are taken at once.
struct World {
    now: u64,
    desired: Desired,
    journal: Journal,
    observed: BTreeMap<u64, Observed>,
    on_disk: BTreeSet<Digest>,
    fetching: Option<Digest>,
    hold_until: u64,
    lacks_secrets: bool,
    refused: BTreeMap<ServiceName, Refusal>,
    /// Releases whose instances never answer.
    broken: BTreeSet<u64>,
    /// Instances whose processes hang in the kernel.
    undead: BTreeSet<u64>,
    /// Whether a server is reachable, with gateways that apply its routes.
    has_server: bool,
    /// Instances that gateways send requests to, until they receive new routes.
    routed: BTreeSet<u64>,
    ports_elsewhere: BTreeSet<u16>,
    fetches: u32,
    steps: Vec<Step>,
}

impl World {
    fn new() -> Self {
        Self {
            now: 1,
            desired: Desired::Unknown,
            journal: Journal::default(),
            observed: BTreeMap::new(),
            on_disk: BTreeSet::new(),
            fetching: None,
            hold_until: 0,
            lacks_secrets: false,
            refused: BTreeMap::new(),
            broken: BTreeSet::new(),
            undead: BTreeSet::new(),
            has_server: true,
            routed: BTreeSet::new(),
            ports_elsewhere: BTreeSet::new(),
            fetches: 0,
            steps: Vec::new(),
        }
    }

    fn view(&self) -> View<'_> {
        View {
            is_awaited: false,
            upcoming: None,
            now: self.now,
            desired: &self.desired,
            is_fenced: false,
            awaits_application: false,
            journal: &self.journal,
            observed: &self.observed,
            lacks_layers: false,
            on_disk: &self.on_disk,
            refused: &self.refused,
            lacks_secrets: self.lacks_secrets,
            fetching: self.fetching.is_some(),
            hold_until: self.hold_until,
            ports_elsewhere: &self.ports_elsewhere,
            port_range: PortRange { first: 1, last: 99 },
        }
    }

    fn desire(&mut self, desired: Desired) {
        if !self.desired.is_same_release(&desired) {
            self.hold_until = 0;
        }
        self.desired = desired;
        let release = self.desired.release();
        if self
            .journal
            .attempt
            .as_ref()
            .is_some_and(|attempt| !release.is_some_and(|release| attempt.is_of(release)))
        {
            self.journal.attempt = None;
        }
    }

    /// Changes the services of the desired release.
    fn place(&mut self, change: impl FnOnce(&mut BTreeMap<ServiceName, DesiredService>)) {
        let Some(mut release) = self.desired.release().cloned() else { return };
        change(&mut release.services);
        self.desire(Desired::Release(Box::new(release)));
    }

    /// Changes the number of instances of `api`.
    fn scale(&mut self, count: u32) {
        self.place(|services| services.get_mut(&"api".parse().unwrap()).unwrap().count = count);
    }

    fn serving_api(&self) -> bool {
        let view = self.view();
        let is_api = |instance: &&Instance| instance.service.as_str() == "api";
        self.journal
            .instances
            .iter()
            .filter(is_api)
            .any(|instance| instance_state(&view, instance) == Some(InstanceState::Serving))
    }

    fn early_instances(&self) -> BTreeSet<u64> {
        let early =
            self.journal.instances.iter().filter(|it| status::may_serve_early(&self.view(), it));
        early.map(|instance| instance.id).collect()
    }

    /// Whether gateways may send requests to an instance.
    fn is_routable(&self, instance: &Instance) -> bool {
        matches!(
            instance_state(&self.view(), instance),
            Some(InstanceState::Serving | InstanceState::Warm)
        )
    }

    /// The instances of `api` that answer and that the desired release needs: its own, and those
    /// beside it.
    fn needed_apis(&self) -> BTreeSet<u64> {
        let Some(release) = self.desired.release() else { return BTreeSet::new() };
        let apis =
            self.journal.instances.iter().filter(|instance| instance.service.as_str() == "api");
        // A restart needs the port of the warm one.
        let is_restarting = apis.clone().any(|instance| instance.is_outdated);
        let is_needed = |instance: &Instance| {
            instance.is_of(release) || (instance.is_kept_by(release) && !is_restarting)
        };
        apis.filter(|instance| is_needed(instance) && self.is_routable(instance))
            .map(|instance| instance.id)
            .collect()
    }

    /// Lets servers and gateways receive the current report and confirm it.
    fn publish(&mut self) -> bool {
        let view = self.view();
        let serving = self
            .journal
            .instances
            .iter()
            .filter(|instance| self.is_routable(instance))
            .map(|instance| instance.id)
            .collect();
        let confirmed: Vec<u64> = unconfirmed(&view).map(|instance| instance.id).collect();
        self.routed = serving;
        confirmed.iter().for_each(|id| self.observed.get_mut(id).unwrap().confirmed = true);
        !confirmed.is_empty()
    }

    /// Takes all steps that are due now. Returns the time at which the next one may be due.
    fn reconcile(&mut self) -> Option<u64> {
        for _ in 0..100 {
            match next(&self.view()) {
                Next::Wait(_) if self.has_server && self.publish() => {}
                Next::Wait(at) => {
                    assert!(at.is_none_or(|at| at > self.now), "waits for the past");
                    return at;
                }
                Next::Do(step) => self.take(step),
            }
            self.check();
        }
        panic!("does not reconcile: {:#?}", &self.steps[self.steps.len() - 10..]);
    }

    fn take(&mut self, step: Step) {
        if let Some(id) = step.of_one().filter(|id| self.undead.contains(id)) {
            let observed = self.observed.get_mut(&id).unwrap();
            observed.retry_at = self.now + 60_000;
            observed.failed_steps += 1;
            return self.steps.push(step);
        }

        // An instance that serves early leaves if its release fails, or is no longer desired.
        let early = self.early_instances();
        let is_early_api = |id: &u64| self.journal.instance(*id).unwrap().service.as_str() == "api";
        let was_serving = self.serving_api() && !early.iter().any(is_early_api);
        let needed = &self.needed_apis() - &early;
        // An instance that was taken back and is no longer desired yields to the current instance,
        // even if the current one does not answer.
        let yields = matches!(step, Step::Leave(id) | Step::KeepWarm(id) if self.journal.instance(id).unwrap().is_kept());
        match step.clone() {
            Step::Fetch => {
                assert!(self.fetching.is_none());
                self.fetching = self.desired.release().map(|release| release.artifact);
                self.fetches += 1;
            }
            Step::Start { service, ports } | Step::Add { service, ports } => {
                let release = self.desired.release().unwrap().clone();
                assert!(self.on_disk.contains(&release.artifact), "started before it was there");
                let id = self.journal.add(&release, &service, &release.services[&service], ports);
                if matches!(step, Step::Add { .. }) {
                    self.journal.set_role(id, Role::Joining);
                }
                self.observed.insert(id, Observed::down(self.now));
                self.up(id);
            }
            Step::Admit(id) => {
                self.journal.admit(id);
                self.observed.get_mut(&id).unwrap().take_back(self.now);
            }
            Step::Dismiss(id) => {
                let instance = self.journal.instance(id).unwrap();
                let departure = departure_in(&self.view(), instance, &Desired::Nothing);
                self.journal.dismiss(id, departure);
            }
            Step::NoPort { .. } => unreachable!("every service has ports here"),
            Step::Restart(id) => {
                self.journal.rerun(id);
                self.up(id);
            }
            Step::Refuse | Step::Blocked { .. } => {
                self.journal.failed(self.desired.release().unwrap(), None, true, failure());
                self.hold_until = self.now + 30_000;
            }
            Step::Fail { id, .. } => {
                let instance = self.journal.instance(id).unwrap().clone();
                self.journal.failed(
                    self.desired.release().unwrap(),
                    Some(instance.run),
                    true,
                    failure(),
                );
                for (id, departure) in leaving_with(&self.view(), &instance) {
                    self.journal.leave(id, departure);
                }
                self.hold_until = self.now + 30_000;
            }
            Step::Switch => {
                let release = self.desired.release().unwrap().clone();
                self.journal.switch(&release, |instance| departure_of(instance, &self.desired));
            }
            Step::Leave(id) => {
                let answered =
                    matches!(self.observed[&id].process, Process::Up { passed: true, .. });
                let instance = self.journal.instance_mut(id).unwrap();
                instance.served |= answered && instance.settings.settings.start == Start::InPlace;
                let instance = instance.clone();
                let departure = departure_in(&self.view(), &instance, &self.desired);
                self.journal.leave(id, departure);
            }
            Step::Return(id) => {
                self.journal.set_role(id, Role::New);
                self.observed.get_mut(&id).unwrap().take_back(self.now);
            }
            Step::KeepWarm(id) => self.journal.set_role(id, Role::Warm),
            Step::Reinstate(id) => {
                self.journal.reinstate(id, |instance| departure_of(instance, &self.desired))
            }
            Step::CheckConnections(id) => self.observed.get_mut(&id).unwrap().is_unused = true,
            Step::Drain(id) => {
                self.journal.instance_mut(id).unwrap().departure = Departure::Confirmed;
                self.observed.get_mut(&id).unwrap().draining_since = self.now;
            }
            Step::Stop(id) if self.is_leaving_api(id) && self.routed.contains(&id) => {
                panic!("stops what gateways route to")
            }
            Step::Stop(id) => match &mut self.observed.get_mut(&id).unwrap().process {
                Process::Up { stopping, .. } => *stopping = true,
                Process::Down { .. } => panic!("stops what does not run"),
            },
            Step::Forget(id) => {
                assert!(
                    matches!(self.observed[&id].process, Process::Down { .. }),
                    "forgets what runs"
                );
                self.journal.instances.retain(|instance| instance.id != id);
                self.observed.remove(&id);
            }
            Step::Retire => {
                self.journal.active = None;
                self.journal.attempt = None;
                self.journal.activated.clear();
            }
            Step::Remove(digest) => assert!(self.on_disk.remove(&digest)),
        }

        // A serving api may be lost only by stopping something that is no longer wanted.
        let may_stop = self.desired == Desired::Nothing || matches!(step, Step::Stop(_)) || yields;
        assert!(
            needed.difference(&self.needed_apis()).all(|id| step == Step::Dismiss(*id)),
            "{step:?} took an instance out of the routes that may have traffic"
        );
        assert!(!was_serving || self.serving_api() || may_stop, "{step:?} stopped what serves");
        self.steps.push(step);
    }

    fn is_leaving_api(&self, id: u64) -> bool {
        let instance = self.journal.instance(id).unwrap();
        instance.role == Role::Leaving && instance.service.as_str() == "api"
    }

    fn up(&mut self, id: u64) {
        let is_broken = self.broken.contains(&self.journal.instance(id).unwrap().release.number);
        let answers = (!is_broken).then_some(self.now);
        self.observed.get_mut(&id).unwrap().process = Process::Up {
            since: self.now,
            passing_since: answers,
            failures: 0,
            passed: !is_broken,
            stopping: false,
        };
    }

    /// Asserts the invariants that must hold at every moment.
    fn check(&self) {
        let mut taken = BTreeSet::new();
        for instance in &self.journal.instances {
            for port in instance.ports.values() {
                assert!(taken.insert((&instance.service, *port)), "two instances have port {port}");
            }
            if matches!(self.observed[&instance.id].process, Process::Up { .. }) {
                assert!(self.on_disk.contains(&instance.artifact), "runs without its files");
            }
        }
    }

    fn die(&mut self, id: u64) {
        self.end(id, false);
    }

    fn kill(&mut self, id: u64) {
        self.end(id, true);
    }

    fn end(&mut self, id: u64, was_killed: bool) {
        let observed = self.observed.get_mut(&id).unwrap();
        if let Process::Up { since, stopping, .. } = observed.process {
            let (deaths, restart_at) =
                after_end(observed.deaths, self.now - since, self.now, &TIMING);
            observed.deaths = deaths;
            observed.process = Process::Down { restart_at };
            observed.died = !stopping && is_own_fault(was_killed, deaths);
        }
    }

    /// Completes pending work: stopping processes exit, the fetch finishes, and adopted instances
    /// answer their first probe.
    fn complete_pending(&mut self) {
        for instance in &self.journal.instances {
            if let Some(Observed {
                process: Process::Up { passing_since, passed, failures, .. },
                ..
            }) = self.observed.get_mut(&instance.id)
                && !self.broken.contains(&instance.release.number)
            {
                *passing_since = passing_since.or(Some(self.now));
                *passed = true;
                *failures = 0;
            }
        }

        let stopping: Vec<u64> = (self.observed.iter())
            .filter(|(_, observed)| matches!(observed.process, Process::Up { stopping: true, .. }))
            .map(|(id, _)| *id)
            .collect();
        stopping.into_iter().for_each(|id| self.die(id));
        self.on_disk.extend(self.fetching.take());
    }

    /// Repairs everything that was broken, including running instances.
    fn mend(&mut self) {
        self.broken.clear();
        self.undead.clear();
        self.has_server = true;
        for observed in self.observed.values_mut() {
            if let Process::Up { passing_since, passed, failures, .. } = &mut observed.process {
                *passing_since = passing_since.or(Some(self.now));
                *passed = true;
                *failures = 0;
            }
        }
    }

    /// Restarts the agent, which loses its in-memory state and adopts the running instances.
    fn restart_agent(&mut self) {
        self.now += 1_000;
        self.fetching = None;
        self.hold_until = 0;
        for instance in &self.journal.instances {
            let observed = self.observed.get_mut(&instance.id).unwrap();
            let proven = instance.role == Role::Current || instance.served;
            *observed = match observed.process {
                Process::Up { .. } => Observed {
                    process: Process::Up {
                        since: self.now,
                        passing_since: None,
                        failures: if proven { UNHEALTHY_AFTER_FAILURES - 1 } else { 0 },
                        passed: proven,
                        stopping: false,
                    },
                    ..Observed::down(self.now)
                },
                Process::Down { .. } => {
                    Observed { died: observed.died, ..Observed::down(self.now) }
                }
            };
        }
    }

    /// Lets time pass until the process of instance `id` is up.
    fn until_up(&mut self, id: u64) {
        for _ in 0..1_000 {
            if self
                .observed
                .get(&id)
                .is_some_and(|observed| matches!(observed.process, Process::Up { .. }))
            {
                return;
            }
            match next(&self.view()) {
                Next::Do(step) => self.take(step),
                Next::Wait(at) => {
                    self.now = at.unwrap_or(self.now);
                    self.complete_pending();
                }
            }
        }
        panic!("instance {id} does not start: {:#?}", self.steps);
    }

    /// Lets time pass until nothing happens any more.
    fn rest(&mut self) {
        for _ in 0..2_000 {
            let at = self.reconcile();
            self.complete_pending();
            match (at, next(&self.view())) {
                (_, Next::Do(_)) => {}
                (_, Next::Wait(Some(at))) => self.now = at,
                // The reported progress may still change as time passes.
                (_, Next::Wait(None)) => match progress(&self.view()).1 {
                    Some(at) => self.now = at,
                    None => return,
                },
            }
        }
        panic!("never rests: {:#?}", &self.steps[self.steps.len() - 20..]);
    }

    fn serving(number: u64) -> Self {
        let mut world = Self::new();
        world.desire(Desired::Release(Box::new(release(number, false))));
        world.rest();
        world.steps.clear();
        world
    }
}
