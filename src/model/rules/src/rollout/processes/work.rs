//! The signal of a worker that does far less than its old release. Nobody tells us what a job is,
//! so lines of output and CPU time stand for work.
//!
//! Either can fall for a good reason: a release may log less, or be faster. But jobs that the new
//! workers leave in a queue go to the old workers. A rise in *their* work tells the two apart.

use swell_records::rollout::processes::ProcessSymptom;
use swell_values::{ids::ServiceName, units::Millis};
use swell_wire::processes::Work;

use super::{
    errors::of_service,
    readings::Bake,
    tally::{Span, Tally, last_thirds, length_of},
};

/// Less than this share of the old release's lines or CPU time is far less.
const FAR_LESS: f64 = 0.25;

/// Less than this share of its CPU time is nothing.
const NO_CPU: f64 = 0.1;

/// Below this share of a core, CPU time is mostly that of waiting for jobs, and says nothing.
const CORES_MIN: f64 = 0.01;

/// The lines that must be missing for any conclusion.
const LINES_MIN: f64 = 15.0;

/// Workers that poll in step can divide their jobs very unevenly. So while later bakes can still
/// show more, this many lines must be missing.
const EARLY_LINES_MIN: f64 = 100.0;

/// The old workers have taken over if their work rose by this share of what the new ones would have
/// left. Their load is unchanged below the next share.
const TAKEN_OVER: f64 = 0.35;
const UNCHANGED: f64 = 0.15;

/// The old workers' lines must be spread over this many spans, unlike those of one large job.
const BUSY_SPANS_MIN: usize = 4;

/// Number of spans that show the present load of the old workers.
const PRESENT_SPANS: usize = 10;

/// The old release must have worked for this long, to show that jobs keep coming.
const STEADY_FOR: Millis = Millis::from_secs(20);

/// Finds a worker that does nothing, or far less than its old release.
pub(super) fn less_work(bake: &Bake<'_>, service: &ServiceName) -> Option<ProcessSymptom> {
    let worker = Worker::of(bake, service)?;
    if worker.shows_work() || !worker.lacks_work() {
        return None;
    }
    if worker.is_idle() {
        let within = Millis::from_secs(length_of(worker.silence()).0 / 1000);
        return Some(ProcessSymptom::Idle { within });
    }
    let share = worker.cpu_share().or(worker.lines_share())?;
    worker.is_final().then_some(ProcessSymptom::LessWork { percent: (share * 100.0) as u64 })
}

/// Whether an old worker was working, and the new one has neither shown work nor been judged yet.
pub(super) fn awaits_work(bake: &Bake<'_>, service: &ServiceName) -> bool {
    let Some(worker) = Worker::of(bake, service) else { return false };
    let has_jobs = if length_of(&worker.tally.spans) < bake.lasting() {
        worker.tally.usual_lines(bake.duration) >= LINES_MIN
    } else {
        let lines = worker.missing_lines(worker.spans) / length_of(worker.spans).0.max(1) as f64;
        lines * bake.duration.0 as f64 >= LINES_MIN
    };
    (has_jobs || worker.old_cores() >= CORES_MIN)
        && !worker.shows_work()
        && less_work(bake, service).is_none()
}

/// A worker whose releases are compared.
struct Worker<'a> {
    bake: &'a Bake<'a>,
    tally: &'a Tally,
    /// The spans that count. The first third is left out, because starting looks like work.
    spans: &'a [Span],
    /// The spans in which both releases ran.
    beside: Vec<&'a Span>,
    is_old_running: bool,
}

impl<'a> Worker<'a> {
    fn of(bake: &'a Bake<'a>, service: &ServiceName) -> Option<Self> {
        if !bake.sample.workers.contains(service) {
            return None;
        }
        let tally = bake.tally(service)?;
        let processes = || of_service(&bake.latest.reports, service);
        processes().any(|one| one.new_work.is_some()).then(|| Self {
            bake,
            tally,
            spans: last_thirds(&tally.spans, 2),
            beside: tally.spans.iter().filter(|span| span.has_both()).collect(),
            is_old_running: processes().any(|one| one.is_old_running),
        })
    }

    /// Whether anything shows that the new release takes its share of the jobs.
    fn shows_work(&self) -> bool {
        let has_started = length_of(&self.tally.spans) >= self.bake.lasting();
        let prints = Span::sum(self.spans).new.lines >= 3
            && self.lines_share().is_none_or(|share| share >= FAR_LESS);
        let computes = has_started && self.cpu_share().is_some_and(|share| share >= FAR_LESS);
        let old_is_unchanged =
            self.rise_of_lines().is_some_and(|rise| rise.share < UNCHANGED && rise.noise < 0.5);
        prints || computes || old_is_unchanged
    }

    /// Whether the old release would have shown enough work by now to miss it.
    fn lacks_work(&self) -> bool {
        length_of(&self.tally.spans) >= self.bake.lasting()
            && (self.missing_lines(&self.tally.spans) >= LINES_MIN || self.cpu_share().is_some())
    }

    /// Whether waiting can show nothing more.
    fn is_final(&self) -> bool {
        let alone = self.tally.spans.iter().rev().take_while(|span| !span.has_both());
        let has_been_alone = self.missing_lines(alone.clone()) >= LINES_MIN
            || Span::sum(alone).length >= self.bake.lasting();
        !self.is_old_running && has_been_alone || self.bake.is_last && self.bake.is_ending()
    }

    /// Whether the new release does nothing, although there are jobs.
    fn is_idle(&self) -> bool {
        let silence = self.silence();
        let missing = self.missing_lines(silence);
        let uses_no_cpu = self.cpu_share().is_some_and(|share| share < NO_CPU);
        if silence.len() < self.spans.len() || !self.is_final() && missing < EARLY_LINES_MIN {
            return false;
        }
        if self.beside.is_empty() {
            return missing >= LINES_MIN && uses_no_cpu;
        }
        // A worker on standby is idle for as long as another one holds its lock.
        if self.is_old_running && !self.did_all_work_before() {
            return false;
        }

        let busy_spans = self.beside.iter().filter(|span| span.old.lines > 0).count();
        if missing < LINES_MIN || busy_spans < BUSY_SPANS_MIN {
            return uses_no_cpu && self.rise_of_cpu().is_some_and(|share| share >= TAKEN_OVER);
        }
        let is_risen = |rise: Rise| rise.share >= TAKEN_OVER.max(rise.noise);
        uses_no_cpu || self.rise_of_lines().is_some_and(is_risen)
    }

    /// The last spans in which the new release printed nothing.
    fn silence(&self) -> &'a [Span] {
        let spans = &self.tally.spans;
        &spans[spans.iter().rposition(|span| span.new.lines > 0).map_or(0, |last| last + 1)..]
    }

    fn did_all_work_before(&self) -> bool {
        let mut before = self.tally.before.values();
        before.all(|work| work.recent.lines > 0 || cores(work.recent) >= CORES_MIN)
    }

    /// The lines that the old release would have printed in the place of the new one.
    fn missing_lines<'s>(&self, spans: impl IntoIterator<Item = &'s Span>) -> f64 {
        let at_rate_of =
            |old: Work, time: Millis| old.lines as f64 * time.0 as f64 / old.time.0.max(1) as f64;
        let present = self.present_work();
        let is_steady = self.was_steady();
        let of_span = |span: &Span| match present {
            _ if span.has_both() => at_rate_of(span.old, span.new.time),
            Some(present) => at_rate_of(present, span.new.time),
            None if is_steady => self.tally.usual_lines(span.new.time),
            None => 0.0,
        };
        spans.into_iter().map(of_span).sum()
    }

    /// The latest work of the old release beside the new one.
    fn present_work(&self) -> Option<Work> {
        let latest = self.beside.iter().rev().take(PRESENT_SPANS).copied();
        (!self.beside.is_empty()).then(|| Span::sum(latest).old)
    }

    /// Whether the old release worked until its end, with much shorter breaks than we have watched.
    fn was_steady(&self) -> bool {
        let break_max = Millis(length_of(&self.tally.spans).0 / 3);
        let mut before = self.tally.before.values();
        before.any(|work| work.recent.time >= STEADY_FOR && work.longest_silence <= break_max)
    }

    fn lines_share(&self) -> Option<f64> {
        let expected = self.missing_lines(self.spans);
        (expected >= 1.0).then(|| Span::sum(self.spans).new.lines as f64 / expected)
    }

    /// The cores that an old worker keeps busy: now or before the rollout, whichever is less.
    fn old_cores(&self) -> f64 {
        let before = cores(self.tally.work_before());
        self.present_work().map_or(before, |present| cores(present).min(before))
    }

    fn cpu_share(&self) -> Option<f64> {
        let new = Span::sum(self.spans).new;
        let is_telling = self.old_cores() >= CORES_MIN && new.time > Millis(0);
        is_telling.then(|| cores(new) / self.old_cores())
    }

    /// The old workers' work beside the new ones, and the factor by which it exceeds their own
    /// share if they do the work of the new ones too.
    fn shared_work(&self) -> Option<(Work, f64)> {
        let all = Span::sum(self.beside.iter().copied());
        let asked = all.new.time.0 as f64 / all.old.time.0.max(1) as f64;
        let fleet =
            self.bake.sample.changed_percent.map_or(asked, |percent| percent as f64 / 100.0);
        let more = asked.min(fleet);
        (more > 0.0).then_some((all.old, more))
    }

    fn rise_of_lines(&self) -> Option<Rise> {
        let (old, more) = self.shared_work()?;
        let usual = self.tally.usual_lines(old.time);
        // Both the present count and that of the time before vary like Poisson counts.
        let counted_before = self.tally.work_before().lines as f64;
        (usual > 0.0).then(|| Rise {
            share: (old.lines as f64 - usual) / (usual * more),
            noise: (1.0 / usual + 1.0 / counted_before).sqrt() / more,
        })
    }

    fn rise_of_cpu(&self) -> Option<f64> {
        let (old, more) = self.shared_work()?;
        let usual = cores(self.tally.work_before());
        (usual >= CORES_MIN).then(|| (cores(old) - usual) / (usual * more))
    }
}

/// How much more the old workers do than before the rollout.
#[derive(Clone, Copy)]
struct Rise {
    /// 0 for no more, and 1 for all the work of the new workers.
    share: f64,
    /// The standard error of `share`.
    noise: f64,
}

/// The average number of cores that one process kept busy.
fn cores(work: Work) -> f64 {
    work.cpu_us as f64 / 1000.0 / work.time.0.max(1) as f64
}
