//! Snapshots, restores and moves. Agents fail their jobs, restart in the middle of them, and report
//! late. A directory's rows are a number that grows whenever an instance opens it, and a snapshot's
//! root is made of that number.

use swell_records::{
    data::{
        Cause, CopyProgress, DataAction, Destination, DestinationAction, DestinationSettings,
        FailureKind, Fingerprint, Job, JobReport, Method, Moment, RestoreRequest, Stage, Volume,
        Work,
    },
    rollout::Deployment,
};
use swell_values::{digest::Digest, units::Millis};

use super::{History, Step};

const FAILURES: [FailureKind; 3] =
    [FailureKind::TooSlow, FailureKind::TargetFull, FailureKind::Other];

const DAY_MS: u64 = 86_400_000;

fn root_of(rows: u64) -> Digest {
    let mut root = Digest::default();
    root.0[..8].copy_from_slice(&rows.to_be_bytes());
    root
}

fn rows_of(root: Digest) -> u64 {
    u64::from_be_bytes(*root.0.first_chunk().unwrap())
}

impl History {
    fn volumes(&self) -> Vec<Volume> {
        self.world.tables.records::<Volume>().cloned().collect()
    }

    /// Lets a connected agent take a step for each volume that it works on.
    pub(super) fn run_jobs(&mut self, agent: usize) -> Step {
        let Some(target) = self.agents[agent].target else { return Ok(()) };
        for volume in self.volumes() {
            if self.agents[agent].session.is_none() {
                break;
            }
            if volume.home.index == target && self.faults && self.random.chance(15) {
                self.send_wal(agent, &volume)?;
            }
            if let Some(job) = volume.job.as_ref().filter(|job| job.target == target) {
                self.work_on_job(agent, &volume, job)?;
            }
        }
        Ok(())
    }

    fn work_on_job(&mut self, agent: usize, volume: &Volume, job: &Job) -> Step {
        let report = self.carry_out(agent, volume, job)?;
        let action = DataAction::Report { volume: volume.volume_key(), job: job.number, report };
        self.agent_reports(agent, action)
    }

    /// Invariant 24: data is saved for a transfer, and replaced, only while nothing uses it.
    fn carry_out(&mut self, place: usize, volume: &Volume, job: &Job) -> Result<JobReport, String> {
        let failed = |kind| JobReport::Failed { kind, why: "the simulation says so".to_owned() };
        let id = &volume.deployment;
        let is_install = matches!(job.work, Work::Install { .. });
        if self.snapshots_fail || self.faults && !is_install && self.random.chance(10) {
            return Ok(failed(*self.random.pick(&FAILURES).unwrap()));
        }

        let agent = &mut self.agents[place];
        let is_used = agent.instances_of(id).iter().any(|one| one.has_data);
        let is_home = job.target == volume.home.index;
        if is_install || matches!(job.work, Work::Snapshot { is_stopped: true, .. }) {
            if is_used && is_home {
                return Err(format!("24: {id} runs on {} during {:?}", agent.name, job.work));
            }
            // The new target may still be stopping an old copy.
            if is_used {
                return Ok(failed(FailureKind::Other));
            }
        }

        let directory = agent.disk.entry(id.clone()).or_default();
        let is_inspected = volume.comparison.as_ref().is_some_and(|it| it.job == job.number);
        let digest = Some(root_of(directory.rows));
        let inspected =
            JobReport::Inspected(Fingerprint { schema: digest, applied: None, contents: digest });
        Ok(match &job.work {
            Work::Inspect => inspected,
            Work::Snapshot { cause: Cause::Deploy(_), .. } if !is_inspected => inspected,
            Work::Snapshot { is_stopped: true, .. } if !directory.has_rows => JobReport::NoData,
            Work::Snapshot { .. } if !directory.has_rows => failed(FailureKind::Other),
            Work::Snapshot { .. } if self.faults && self.random.chance(30) => JobReport::Copied,
            Work::Snapshot { is_stopped, .. } => {
                // Every other volume of an accessory is PostgreSQL's.
                let has_wal =
                    id.pipeline.is_accessory() && volume.id.0.is_multiple_of(2) && !is_stopped;
                JobReport::Stored {
                    root: root_of(directory.rows),
                    bytes: 1,
                    method: if has_wal { Method::BaseBackup } else { Method::Frozen },
                    age: Millis(0),
                    pause: Millis(0),
                    wal_start: has_wal.then_some(0),
                }
            }
            Work::Mark => JobReport::Marked { position: 0 },
            Work::Prefetch { .. } => JobReport::Done,
            Work::Stage(source) => {
                directory.staged = Some(rows_of(source.root));
                JobReport::Done
            }
            Work::Install { .. } if directory.install() => JobReport::Done,
            Work::Install { .. } => failed(FailureKind::Other),
        })
    }

    fn send_wal(&mut self, agent: usize, volume: &Volume) -> Step {
        for snapshot in volume.open_chains() {
            let from = snapshot.wal.as_ref().unwrap().end;
            let volume = volume.volume_key();
            let action = if self.random.chance(10) {
                DataAction::FailWal { volume, kind: FailureKind::WalLost, why: "a gap".to_owned() }
            } else {
                let head = Some(snapshot.root);
                let age = Some(Millis(0));
                DataAction::ExtendWal {
                    volume,
                    snapshot: snapshot.number,
                    from,
                    end: from + 1,
                    head,
                    age,
                }
            };
            self.agent_says(agent, action)?;
        }
        Ok(())
    }

    /// Lets a person, or the leader's copier, give a command on a volume.
    pub(super) fn manage_data(&mut self) -> Step {
        let volumes = self.volumes();
        let Some(record) = self.random.pick(&volumes) else { return Ok(()) };
        let volume = record.volume_key();
        let snapshot = self.random.pick(&record.snapshots).map_or(0, |snapshot| snapshot.number);
        match self.random.below(24) {
            0..=4 => {
                let to = self.draw_target();
                self.attempt("data move begun", DataAction::Move { volume, to, why: None })
            }
            5..=9 => self.restore_data(record, snapshot),
            10 => self.person(DataAction::Cancel { volume }).map(drop),
            11 => self.person(DataAction::TakeSnapshot { volume }).map(drop),
            12 => self.person(DataAction::Export { volume, snapshot }).map(drop),
            13 => {
                let directories = record.directories.clone();
                self.person(DataAction::Import { volume, root: root_of(0), bytes: 1, directories })
                    .map(drop)
            }
            14 => self
                .person(DataAction::Remove { volume, snapshot: Some(snapshot), why: None })
                .map(drop),
            15 => self.lead(DataAction::RecordDamage { volume, snapshot, why: "rot".to_owned() }),
            16 | 20 | 21 => {
                self.lead(DataAction::RecordCopy { volume, snapshot, until: Some(self.world.now) })
            }
            17 => self.person(DataAction::Adopt(Box::new(record.clone()))).map(drop),
            22 | 23 => self.open_data(record),
            _ => self.change_destination(),
        }
    }

    fn restore_data(&mut self, volume: &Volume, snapshot: u64) -> Step {
        let moments = [
            Moment::Newest,
            Moment::Undo,
            Moment::Snapshot(snapshot),
            Moment::At(self.wall_time()),
        ];
        let request = RestoreRequest {
            volume: volume.volume_key(),
            moment: *self.random.pick(&moments).unwrap(),
            to: self.random.chance(50).then(|| self.draw_target()),
            allows_revoked_secrets: true,
            why: None,
        };
        self.attempt("data restore begun", DataAction::Restore(request))
    }

    fn change_destination(&mut self) -> Step {
        if Destination::load(&self.world.tables).unwrap().is_none() {
            let settings = DestinationSettings {
                location: "/backups".to_owned(),
                recipients: vec!["age1".to_owned()],
                ..DestinationSettings::default()
            };
            self.person(DestinationAction::Set(Box::new(settings)))?;
            self.record_progress()?;
        }
        match self.random.below(3) {
            0 => self.person(DestinationAction::Remove).map(drop),
            1 => self.person(DestinationAction::Prune { generations: [u64::MAX].into() }).map(drop),
            _ => self.record_progress(),
        }
    }

    fn record_progress(&mut self) -> Step {
        let Some(destination) = Destination::load(&self.world.tables).unwrap() else {
            return Ok(());
        };
        let revision = destination.revision;
        self.lead(DestinationAction::RecordProgress { revision, progress: CopyProgress::default() })
    }

    /// Moves the data of a `healthy` deployment to a free target, which must succeed unless a
    /// person cancels it.
    pub(super) fn move_to_free_target(&mut self, healthy: &[Deployment]) -> Step {
        let mut volumes = self.volumes();
        volumes.retain(|volume| healthy.iter().any(|it| it.id() == volume.deployment));
        let Some(volume) = self.random.pick(&volumes) else { return Ok(()) };
        let Some(to) = self.spare_member(&volume.deployment) else { return Ok(()) };
        let command = self.command(DataAction::Move { volume: volume.volume_key(), to, why: None });
        if self.propose(command)?.is_none() {
            return Ok(());
        }
        if self.random.chance(30) {
            return self.cancel_soon(volume);
        }
        self.come_to_rest()?;
        let moved = Volume::load(&self.world.tables, &volume.volume_key()).unwrap().unwrap();
        match moved.transfer {
            Some(transfer) if transfer.stage == Stage::Done => Ok(()),
            transfer => Err(format!("24: a move without faults has ended as {transfer:?}")),
        }
    }

    fn cancel_soon(&mut self, volume: &Volume) -> Step {
        for _ in 0..self.random.below(4) {
            self.calm_round()?;
        }
        self.attempt("data move canceled", DataAction::Cancel { volume: volume.volume_key() })?;
        self.come_to_rest()
    }

    /// Lets weeks pass in which no snapshot succeeds. Invariant 23 holds throughout.
    pub(super) fn let_snapshots_age(&mut self) -> Step {
        self.snapshots_fail = true;
        for days in [2, 8, 30] {
            self.world.now.0 += days * DAY_MS;
            for _ in 0..3 {
                self.calm_round()?;
            }
        }
        self.snapshots_fail = false;
        Ok(())
    }
}
