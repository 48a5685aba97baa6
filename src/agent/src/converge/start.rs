//! The steps that start instances or record why they cannot start. Every step is safe to repeat
//! after an interruption at any point.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    disk::{blocking, remove_shim},
    pipeline::{Pipeline, StepError},
};
use crate::{
    config::refusal::{Blame, Refusal},
    decide::{Observed, Process},
    processes::{
        failure_details::{self, LastSeen},
        launch::Launch,
        port_conflicts::{is_taken, port_holder},
        probe::Question,
        watch::{ProbeState, RunKey, Watch},
    },
    state::{
        data_use::Span,
        journal::{Instance, Journal, Role},
    },
};
use swell_sandbox::{
    runtime::{RuntimeError, ShimHandle},
    shim::Isolation,
};
use swell_system::error_chain::chain;
use swell_values::ids::{PortName, ServiceName};

impl Pipeline {
    pub(super) async fn start(
        &mut self,
        service: &ServiceName,
        ports: BTreeMap<PortName, u16>,
        role: Role,
    ) -> Result<(), StepError> {
        let Some(release) = self.desired.release() else { return Ok(()) };
        let Some(settings) = release.services.get(service) else { return Ok(()) };
        if !self.context.ports.claim(
            &self.name,
            ports.values().copied().collect(),
            &self.ports_elsewhere,
        ) {
            return Ok(());
        }

        let mut journal = self.journal.clone();
        let id = journal.add(release, service, settings, ports);
        journal.set_role(id, role);
        let journal = self.avoid_taken_ports(journal, id).await?;
        self.commit(journal).await?;
        swell_system::crash::point("agent::start_recorded");
        self.observed.insert(id, Observed::down(self.context.now()));
        self.launch(id).await
    }

    pub(super) async fn restart(&mut self, id: u64) -> Result<(), StepError> {
        let Some(instance) = self.journal.instance(id) else { return Ok(()) };
        self.keep_output(instance).await;
        remove_shim(&self.dir_of(instance)).await?;
        let mut journal = self.journal.clone();
        journal.rerun(id);
        let journal = self.avoid_taken_ports(journal, id).await?;
        self.commit(journal).await?;
        swell_system::crash::point("agent::start_recorded");
        if let Some(observed) = self.observed.get_mut(&id) {
            observed.failed_steps = 0;
        }
        self.launch(id).await
    }

    /// Starts the process of a recorded instance. A failed start is handled like an exit.
    async fn launch(&mut self, id: u64) -> Result<(), StepError> {
        let Some(instance) = self.journal.instance(id).cloned() else { return Ok(()) };
        self.last.insert(id, LastSeen::default());
        match self.try_launch(&instance).await {
            Ok(()) => swell_system::crash::point("agent::started"),
            Err(refusal) => {
                self.last.entry(id).or_default().refusal = Some(refusal);
                self.ended(id, None).await;
            }
        }
        Ok(())
    }

    async fn try_launch(&mut self, instance: &Instance) -> Result<(), Refusal> {
        let secrets = self.secrets.of(instance)?;
        self.check_ports(instance).await?;
        let dir = self.dir_of(instance);
        let (isolation, _start) = self.prepare(instance).await?;
        let launch = Launch::of(
            &self.name,
            instance,
            &self.release_dir(instance.artifact),
            &self.context.host,
        )?;

        let mut spec = launch.spec(isolation);
        let _network = self.context.networks.attach(instance, &dir, &mut spec, None).await?;
        self.context.forwarding.follow(&dir, instance).await;
        let started = self.context.runtime.start_with_secrets(&dir, &spec, &secrets).await;
        let handle = match started {
            Ok(handle) => handle,
            // The shim was killed during the start. Handle that like a kill just after the start.
            Err(RuntimeError::Killed(_)) => {
                self.ended(instance.id, None).await;
                return Ok(());
            }
            Err(error) => {
                return Err(Refusal {
                    blame: Blame::Release,
                    reason: format!(
                        "failed to start service {}: {}",
                        instance.service,
                        chain(&error)
                    ),
                    hint: "check the service's `command`, and this target's disk and memory"
                        .to_owned(),
                });
            }
        };

        tracing::info!(deployment = %self.name, release = %instance.release, instance = instance.name(), "instance started");
        let question = Question::of(
            instance,
            self.context.host.info.address,
            &launch,
            &self.context.runtime,
            handle.dir(),
        );

        let probe_state = ProbeState::first(&question, false, self.context.now());
        self.watch(instance, handle, question, probe_state);
        Ok(())
    }

    async fn prepare(&self, instance: &Instance) -> Result<(Isolation, Span), Refusal> {
        let context = self.context.clone();
        let name = self.name.clone();
        let release = self.release_dir(instance.artifact);
        let instance = instance.clone();
        let prepared = tokio::task::spawn_blocking(move || {
            let start = context.begin_start(&name, &instance)?;
            let confinement = &context.host.confinement;
            Ok((confinement.prepare(&name, release, &context.layers, &instance)?, start))
        });
        prepared
            .await
            .map_err(|_| Refusal::new("the agent is stopping", "start the agent again"))?
    }

    /// Moves each `auto` port of an instance to a spare number if another program holds it. The
    /// highest free number of the range is used, because leases start at the lowest. Gateways learn
    /// the new port from the report. If no number is free, the port stays, and the start fails with
    /// an error that names the holder.
    async fn avoid_taken_ports(&self, mut journal: Journal, id: u64) -> Result<Journal, StepError> {
        let context = self.context.clone();
        let deployment = self.name.clone();
        blocking(move || {
            let own: BTreeSet<u16> = journal.instances.iter().flat_map(|instance| instance.ports.values().copied()).collect();
            let range = context.host.info.ports;
            let mut spare = (range.first..=range.last).rev().filter(|port| !own.contains(port) && !is_taken(*port));
            let Some(instance) = journal.instance_mut(id) else { return Ok(journal) };
            for (name, port) in &mut instance.ports {
                let is_leased = instance.settings.ports.get(name).is_some_and(|numbers| numbers.len() > 1);
                if is_leased
                    && is_taken(*port)
                    && let Some(free) = spare.find(|free| context.ports.claim(&deployment, [*free].into(), &BTreeSet::new()))
                {
                    tracing::warn!(%deployment, taken = *port, port = free, "another program has a leased port, using a spare one");
                    *port = free;
                }
            }
            Ok::<_, StepError>(journal)
        })
        .await
    }

    /// Refuses the start if another program holds one of the instance's ports. Instances of the
    /// same service may share a fixed port.
    async fn check_ports(&self, instance: &Instance) -> Result<(), Refusal> {
        let is_shared = |port: &u16| {
            let siblings = self
                .journal
                .instances
                .iter()
                .filter(|other| other.id != instance.id && other.service == instance.service);
            siblings.into_iter().any(|other| other.ports.values().any(|taken| taken == port))
        };

        let ports: Vec<(PortName, u16)> = instance
            .ports
            .iter()
            .filter(|(_, port)| !is_shared(port))
            .map(|(name, port)| (name.clone(), *port))
            .collect();
        let looked = tokio::task::spawn_blocking(move || {
            ports
                .into_iter()
                .find_map(|(name, port)| port_holder(port).map(|who| (name, port, who)))
        });
        let Ok(Some((name, port, who))) = looked.await else { return Ok(()) };
        Err(Refusal {
            blame: Blame::Release,
            reason: format!("port {port} ({name}) of service {} is in use by {who}", instance.service),
            hint: "stop that program, or change the agent's `ports`, or give the service another fixed port in swell.toml"
                .to_owned(),
        })
    }

    pub(super) fn watch(
        &mut self,
        instance: &Instance,
        handle: ShimHandle,
        question: Question,
        probe_state: ProbeState,
    ) {
        let now = self.context.now();
        let ProbeState { passing_since, failures, passed, .. } = probe_state;
        if let Some(observed) = self.observed.get_mut(&instance.id) {
            observed.process =
                Process::Up { since: now, passing_since, failures, passed, stopping: false };
        }
        if let Some(recorded) = self.journal.instance_mut(instance.id) {
            recorded.has_run = true;
        }

        self.context.monitor.follow(&self.name, &self.folder, handle.dir(), instance);
        let service = &instance.settings.settings;
        let private_port = match &service.health.port {
            Some(port) if self.context.host.confinement.gives_network(service) => {
                instance.listening_port(port)
            }
            _ => None,
        };
        let watch = Watch {
            key: RunKey { id: instance.id, run: instance.run },
            handle,
            question,
            current_host: self.probe_hosts.subscribe(instance, self.desired.release()),
            private_port,
            service: service.clone().into(),

            probe_state,
            data_use: self.context.data_use.clone(),
            clock: self.context.clock,
            probe_events: self.probe_events.clone(),
        };
        self.watchers.insert(instance.id, watch.spawn());
    }

    pub(super) async fn refuse(&mut self) {
        let Some((service, refusal)) = self.refused.clone().pop_first() else { return };
        tracing::warn!(deployment = %self.name, reason = refusal.reason, "release refused");
        let mut failure = failure_details::failure_without_instance(refusal.reason, refusal.hint);
        failure.service = Some(service);
        self.failed(None, failure, |_| ()).await;
    }

    /// Reserves the named users and fixed ports of the desired services. Notes the services that
    /// cannot have theirs, or that the policy refuses.
    pub(super) fn find_refused(&mut self) {
        let desired = self.desired.release();
        self.refused =
            self.context.exclusive.hold(&self.name, None, &self.journal.instances, desired);
        if let Some(release) = desired {
            self.refused.extend(self.context.host.confinement.refusals(release));
        }
    }

    pub(super) async fn no_port(&mut self, service: &ServiceName, port: &PortName) {
        let mut failure = failure_details::failure_without_instance(
            format!(
                "no port number is available for port `{port}` of service {service} on this target"
            ),
            "widen the target's range of ports (`ports` in the agent's configuration)".to_owned(),
        );
        failure.service = Some(service.clone());
        self.failed(None, failure, |_| ()).await;
    }

    pub(super) async fn blocked(&mut self, service: &ServiceName, by: u64) {
        let Some(holder) = self.journal.instance(by).map(Instance::name) else { return };
        let mut failure = failure_details::failure_without_instance(
            format!(
                "service {service} cannot be started: its ports are still held by {holder}, which does not exit"
            ),
            "check what the old processes are blocked on, such as a disk, or restart this target"
                .to_owned(),
        );
        failure.service = Some(service.clone());
        self.failed(None, failure, |_| ()).await;
    }
}
