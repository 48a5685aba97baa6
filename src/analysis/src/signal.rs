//! The interface of a signal: what it may read, and how it says what it found.

use libm::log;

use crate::{
    carried::Carried,
    concern::{Concern, Count, Symptom},
    ending::Ending,
    limits::Rules,
    report::Report,
    totals::Totals,
    warm_up::WarmUp,
};

/// The e-value at which a sequential test has enough evidence that it is worth waiting for more.
const LEANING: f64 = 3.0;

/// One way to compare the new release with the old one. A signal keeps no state.
pub(crate) trait Signal {
    /// The signal's share of the budget of false alarms. The shares of all signals add up to 1.
    fn budget(&self) -> f64;

    /// Returns what the signal holds against the new release.
    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern>;
}

/// What the judge knows besides the report of the running bake.
#[derive(Debug, Clone, Default)]
pub struct Context {
    /// The counts of the rollout's earlier bakes.
    pub carried: Carried,
    /// The concerns that paused the rollout, and that a person then accepted.
    pub accepted: Vec<Concern>,
    /// The new release's requests for fingerprinted files. Those that it lacked are affected.
    pub new_assets: Count,
    pub old_assets: Count,
    /// Requests for files that the new release lacked, and that no other release had either.
    pub missing_assets: u64,
}

/// Everything that a signal may read.
pub(crate) struct Case<'a> {
    /// The report, with the weight of each address bounded.
    pub(crate) report: Report,
    /// The control's totals, or the baseline if there is no control.
    pub(crate) old: Totals,
    pub(crate) warm_up: WarmUp,
    pub(crate) rules: &'a Rules,
    pub(crate) context: &'a Context,
}

impl<'a> Case<'a> {
    pub(crate) fn new(report: &Report, rules: &'a Rules, context: &'a Context) -> Self {
        let report = report.weighed(rules.shares);
        let warm_up = WarmUp::of(&report, rules.limits);
        Self { old: report.old(rules.shares), report, warm_up, rules, context }
    }

    /// The accepted concerns with this symptom.
    pub(crate) fn accepted(&self, symptom: Symptom) -> impl Iterator<Item = &Concern> {
        self.context.accepted.iter().filter(move |concern| concern.symptom == symptom)
    }

    /// Whether a person has accepted that the new release answers in this way.
    pub(crate) fn is_intended(&self, ending: Ending) -> bool {
        self.accepted(Symptom::Unusual).any(|concern| concern.is_mainly(ending))
    }
}

/// What the signals record besides their concerns.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// The evidence that the running signal needs, as a logarithm.
    needed: f64,
    /// The progress of the strongest test, which fires at 1.
    pub(crate) progress: f64,
    /// Whether more time may settle a question.
    pub(crate) is_leaning: bool,
    /// The counts for the next bake.
    pub(crate) carried: Carried,
}

impl Notes {
    /// Runs a signal with its share of the budget.
    pub(crate) fn run(&mut self, signal: &dyn Signal, case: &Case<'_>) -> Vec<Concern> {
        self.needed = case.rules.evidence_needed(signal.budget());
        signal.examine(case, self)
    }

    /// Notes for a test of the running signal that must leave no trace in the judgment.
    pub(crate) fn scratch(&self) -> Self {
        Self { needed: self.needed, ..Self::default() }
    }

    /// Whether `evidence`, the logarithm of an e-value, is enough to act on at any time. The
    /// signal's budget is divided among this many `tests`.
    pub(crate) fn proves(&mut self, evidence: f64, tests: usize) -> bool {
        let evidence = evidence - log(tests.max(1) as f64);
        self.progress = self.progress.max(evidence / self.needed);
        self.is_leaning |= evidence >= log(LEANING);
        evidence >= self.needed
    }
}
