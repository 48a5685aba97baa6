//! Time: true time, the leader's measurements, and wall clocks that jump.

use roaring::RoaringBitmap;
use swell_records::{
    command::ClusterAction,
    fleet::{FleetAction, TARGET_GRACE},
    rollout::Rollout,
};
use swell_rules::rollout::decide::{Conditions, next, next_due};
use swell_values::units::Millis;

use super::{History, Step};
use crate::{plant::Plant, state};

const HOUR: i64 = 3_600_000;
const YEAR: i64 = 365 * 24 * HOUR;

/// Errors of wall clocks in milliseconds, from which one is drawn.
const OFFSETS: [i64; 9] = [0, 0, 0, 0, 3000, 7 * HOUR, -7 * HOUR, YEAR, -YEAR];

/// Time after which the leader treats the agents of a silent server as disconnected.
const SILENCE_MAX: Millis = Millis::from_secs(15);

impl History {
    /// Advances time, and lets the leader take the steps that have become due.
    pub(super) fn time(&mut self) -> Step {
        let passed =
            if self.random.chance(10) { 200_000 } else { self.random.below(12_000) as u64 };
        self.world.now.0 += passed;
        if self.faults && self.random.chance(25) {
            self.jump();
        }
        self.lead_timers()
    }

    /// Lets the leader take the steps that have become due with time.
    pub(super) fn lead_timers(&mut self) -> Step {
        for rollout in self.open_rollouts() {
            let elapsed = self.elapsed(&rollout);
            let seen = Conditions::from_state(&self.world.tables, &rollout, elapsed).unwrap();
            let present = next(&self.world.tables, &rollout, &seen).unwrap();
            let due = next_due(&self.world.tables, &rollout, &seen, &present).unwrap();
            if let Some(record) =
                self.clocks.entry(rollout.id).or_default().due_record(&rollout, elapsed, due)
            {
                self.lead(record)?;
            }
        }

        if self.random.chance(20) {
            let before = self.applied;
            self.lead(ClusterAction::ConfirmTime)?;
            if self.applied > before {
                self.note("time confirmed");
            }
        }

        self.take_presence_away()?;
        self.declare_lost()
    }

    /// Lets the wall clock of a server jump, or corrects it.
    fn jump(&mut self) {
        let server = if self.random.chance(60) {
            self.leader
        } else {
            self.random.below(self.servers.len())
        };
        let offset = *self.random.pick(&OFFSETS).unwrap();
        match offset - self.servers[server].wall_offset {
            HOUR.. => self.note("wall clock jumped ahead"),
            ..=-3_600_000 => self.note("wall clock jumped back"),
            _ => {}
        }
        self.servers[server].wall_offset = offset;
    }

    /// Time for which the leader has watched the current gate of `rollout`.
    pub(super) fn elapsed(&mut self, rollout: &Rollout) -> Millis {
        let mut now = Millis(self.world.now.0);
        if self.plant == Some(Plant::WallClockAsBake) {
            now.0 = self.servers[self.leader].wall(self.world.now).0;
        }
        self.clocks.entry(rollout.id).or_default().elapsed(rollout, now)
    }

    /// Lets the leader record that the agents of silent servers are disconnected.
    fn take_presence_away(&mut self) -> Step {
        let now = self.world.now;
        for place in 0..self.servers.len() {
            let server = &self.servers[place];
            let is_gone = server.silent_since.is_some_and(|since| now.since(since) > SILENCE_MAX);
            if !is_gone || state::connected_to(&self.world.tables, server.id).is_empty() {
                continue;
            }
            self.note("presence of a silent server taken away");
            let action =
                state::presence(&self.world.tables, self.servers[place].id, RoaringBitmap::new());
            self.lead(action)?;
        }
        Ok(())
    }

    /// Lets the leader declare targets lost whose agents have been disconnected for longer than
    /// [`TARGET_GRACE`].
    fn declare_lost(&mut self) -> Step {
        let now = self.world.now;
        let connected = state::connected_targets(&self.world.tables);
        let known: RoaringBitmap =
            state::targets(&self.world.tables).into_iter().map(|target| target.index).collect();
        self.gone_since.retain(|target, _| !connected.contains(*target) && known.contains(*target));
        for target in &known - &connected {
            self.gone_since.entry(target).or_insert(now);
        }

        let gone = self.gone_since.iter().filter(|(_, since)| now.since(**since) > TARGET_GRACE);
        let gone: RoaringBitmap = gone.map(|(target, _)| *target).collect();
        let new = gone - state::lost_targets(&self.world.tables);
        if new.is_empty() {
            return Ok(());
        }

        self.note("target declared lost");
        // Targets may have connected again by the time the command is applied.
        let late =
            if self.faults && self.random.chance(20) { connected } else { RoaringBitmap::new() };
        self.lead(FleetAction::DeclareLost { targets: new | late })
    }
}
