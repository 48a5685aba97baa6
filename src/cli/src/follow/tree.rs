//! Progress on a terminal: a tree redrawn in place, with a bar for each wave or a line for each
//! phase.

use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::{
    human,
    output::{Output, Tone, harmless},
    traffic,
};
use swell_api::{
    build::BuildView,
    progress::{lines, resource::FollowedResource},
    rollout::{GateView, RolloutView},
};
use swell_records::rollout::WaveStatus;

/// How many waves are drawn.
const WAVES_SHOWN_MAX: usize = 40;
const HEAD: &str = "{spinner} {wide_msg}";
const LINE: &str = "  {wide_msg}";
const BAR: &str = "  {prefix} {bar:24} {wide_msg}";

/// The progress tree of one build or rollout.
pub struct Tree {
    multi: MultiProgress,
    head: ProgressBar,
    branches: Vec<ProgressBar>,
    traffic: Vec<ProgressBar>,
    foot: ProgressBar,
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template)
        .unwrap_or_else(|_| ProgressStyle::default_bar())
        .progress_chars("━╸ ")
}

impl Tree {
    /// An empty tree on standard error.
    pub fn new() -> Self {
        Self::on(ProgressDrawTarget::stderr())
    }

    /// An empty tree that draws to `target`, for tests.
    pub fn on(target: ProgressDrawTarget) -> Self {
        let multi = MultiProgress::with_draw_target(target);
        let head = multi.add(ProgressBar::new_spinner().with_style(style(HEAD)));
        let foot = multi.add(ProgressBar::new_spinner().with_style(style(LINE)));
        head.enable_steady_tick(Duration::from_millis(120));
        Self { multi, head, branches: Vec::new(), traffic: Vec::new(), foot }
    }

    /// Draws the state of a resource, which has been at its stage for `stage_time`.
    pub fn show(
        &mut self,
        output: &Output,
        resource: &FollowedResource,
        stage_time: &str,
        now_ms: u64,
    ) {
        let passed = human::duration(now_ms.saturating_sub(resource.created_at())) + " in all";
        let mut state = output.state(resource.stage());
        if !resource.ended() {
            state += &format!(" for {stage_time}");
        }
        match resource {
            FollowedResource::Build(build) => {
                let commit = human::commit(human::short(&build.commit), build.is_upload());
                self.head.set_message(format!(
                    "{} {} {commit}  {state}  {passed}",
                    build.id, build.pipeline
                ));
                self.phases(output, build, now_ms);
            }
            FollowedResource::Rollout(rollout) => {
                let way = format!("{} to {}", rollout.release, rollout.environment);
                let mut head = vec![format!("{} {way}  {state}  {passed}", rollout.id)];
                let rehearsed = lines::passed_rehearsal(rollout);
                head.extend(
                    rehearsed.map(|it| harmless(&format!("rehearsed: {it}"), false).to_string()),
                );
                self.head
                    .set_message([&head[..], &rollout.replaced_secrets[..]].concat().join("\n  "));
                self.waves(output, rollout);
                self.traffic(rollout);
            }
        }

        let foot =
            resource.waiting().map(|waiting| output.paint(Tone::Faint, &harmless(&waiting, false)));
        self.foot.set_message(foot.unwrap_or_default());
    }

    /// Prints a line above the tree.
    pub fn note(&self, line: &str) {
        // Keep following even if the progress cannot be drawn.
        self.multi.println(harmless(line, true)).ok();
    }

    /// Stops redrawing and leaves the last state on the screen.
    pub fn finish(self) {
        self.foot.finish_and_clear();
        for branch in self.branches.iter().chain(&self.traffic) {
            branch.abandon();
        }
        self.head.abandon();
    }

    fn branch(&mut self, place: usize, template: &str) -> &ProgressBar {
        while self.branches.len() <= place {
            let bar = ProgressBar::new(1).with_style(style(template));
            self.branches
                .push(self.multi.insert_before(self.traffic.first().unwrap_or(&self.foot), bar));
        }
        &self.branches[place]
    }

    fn phases(&mut self, output: &Output, build: &BuildView, now_ms: u64) {
        let Some(attempt) = build.attempts.last() else { return };
        for (place, phase) in attempt.phases.iter().enumerate() {
            let took =
                human::duration(phase.ended_at.unwrap_or(now_ms).saturating_sub(phase.started_at));
            let mark = match (phase.ended_at, phase.skipped, phase.exit_code) {
                (_, true, _) => output.paint(Tone::Faint, "- skipped"),
                (None, ..) => output.paint(Tone::Notice, &format!("… {took}")),
                (Some(_), _, Some(code)) if code != 0 => {
                    output.paint(Tone::Bad, &format!("✗ exit {code}, {took}"))
                }
                (Some(_), ..) => output.paint(Tone::Good, &format!("✓ {took}")),
            };
            self.branch(place, LINE).set_message(format!("{:9} {mark}", phase.phase));
        }
    }

    /// Draws the share of traffic and a line for each release, once the rollout has moved traffic.
    fn traffic(&mut self, rollout: &RolloutView) {
        let arms = traffic::arms(rollout)
            .into_iter()
            .flatten()
            .map(|arm| format!("  {}", traffic::arm(arm)));
        let lines: Vec<String> = traffic::position(rollout).into_iter().chain(arms).collect();
        for line in self.traffic.drain(lines.len().min(self.traffic.len())..) {
            line.finish_and_clear();
            self.multi.remove(&line);
        }

        while self.traffic.len() < lines.len() {
            self.traffic.push(
                self.multi.insert_before(&self.foot, ProgressBar::new(1).with_style(style(LINE))),
            );
        }

        for (bar, line) in self.traffic.iter().zip(lines) {
            bar.set_message(harmless(&line, false).to_string());
        }
    }

    fn waves(&mut self, output: &Output, rollout: &RolloutView) {
        let many = rollout.waves.len();
        // The waves around the current one.
        let first = (rollout.wave as usize)
            .saturating_sub(WAVES_SHOWN_MAX / 2)
            .min(many.saturating_sub(WAVES_SHOWN_MAX));
        for (place, wave) in rollout.waves.iter().skip(first).take(WAVES_SHOWN_MAX).enumerate() {
            let region =
                wave.region.as_ref().map(|region| format!(" {region}")).unwrap_or_default();
            let gate = match &rollout.gate {
                Some(gate) if wave.state == WaveStatus::Active => gate_text(gate),
                _ => String::new(),
            };

            let where_they_are = lines::counts(&wave.counts, wave.targets.count);
            let state = output.state(&wave.state);
            let message = format!("{where_they_are}  {state}{gate}");
            let bar = self.branch(place, BAR);
            bar.set_prefix(format!("wave {}/{many}{region}", wave.number));
            bar.set_length(wave.targets.count.max(1));
            bar.set_position(wave.counts.healthy + wave.counts.restored);
            bar.set_message(message);
        }
    }
}

fn gate_text(GateView { gate, elapsed_ms, limit_ms }: &GateView) -> String {
    if *limit_ms == 0 {
        return format!("  {gate}");
    }
    format!("  {gate} {} of {}", human::duration(*elapsed_ms), human::duration(*limit_ms))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        output::{ColorChoice, Terminal},
        tests::fixtures::complete,
    };

    #[test]
    fn rollout_tree_shows_state_wave_bars_and_reason_for_waiting() {
        for template in [HEAD, LINE, BAR] {
            ProgressStyle::with_template(template).unwrap();
        }
        let streams = || Box::new(std::io::sink());
        let output = Output::new(
            false,
            false,
            Terminal::default(),
            ColorChoice::Never,
            streams(),
            streams(),
        );

        let rollout = complete(
            "RolloutView",
            json!({
                "id": "r7", "release": "shop@12", "environment": "production", "state": "rolling-out", "created_at": 0, "wave": 2,
                "waits_for": "2 targets", "gate": { "gate": "bake", "elapsed_ms": 5000, "limit_ms": 60_000 },
                "waves": [
                    { "number": 1, "state": "passed", "targets": { "count": 1 }, "counts": { "healthy": 1 } },
                    { "number": 2, "state": "active", "targets": { "count": 5 }, "counts": { "healthy": 3, "changing": 2 } },
                ],
            }),
        );

        let mut tree = Tree::on(ProgressDrawTarget::hidden());
        tree.show(
            &output,
            &FollowedResource::Rollout(serde_json::from_value(rollout).unwrap()),
            "5s",
            61_000,
        );
        assert_eq!(
            tree.head.message(),
            "r7 shop@12 to production  rolling-out for 5s  1m01s in all"
        );
        assert_eq!(tree.foot.message(), "waiting for 2 targets");

        let wave = &tree.branches[1];
        assert_eq!(
            (wave.prefix().as_str(), wave.position(), wave.length()),
            ("wave 2/2", 3, Some(5))
        );
        assert_eq!(wave.message(), "3/5 healthy, 2 changing  active  bake 5s of 1m");
    }
}
