//! The output of a benchmark: JSON lines on standard output, and progress on standard error.

use anyhow::{Context as _, Result};
use serde_json::{Map, Value, json};

use crate::{
    goal::Goal,
    sample::{Paired, median},
};

/// Prints the lines of one benchmark.
#[derive(Debug)]
pub struct Report {
    bench: &'static str,
}

impl Report {
    pub fn new(bench: &'static str) -> Self {
        Self { bench }
    }

    /// Prints the peers and their versions; comes before any row.
    pub fn versions(&self, versions: &[(&str, String)]) {
        let versions: Map<String, Value> = versions
            .iter()
            .map(|(program, version)| ((*program).to_owned(), json!(version)))
            .collect();
        println!("{}", json!({ "versions": versions }));
    }

    /// Prints the medians of both sides and of the ratios of each round.
    pub fn compared(
        &self,
        case: &str,
        rounds: &[Paired],
        unit: &str,
        goal: Option<Goal>,
        note: &str,
    ) -> Result<()> {
        let values = |value: fn(&Paired) -> f64| rounds.iter().map(value).collect::<Vec<_>>();
        let of =
            |values: Vec<f64>| median(&values).with_context(|| format!("{case} was not measured"));
        let ours = of(values(|round| round.ours))?;
        let peer = of(values(|round| round.peer))?;
        let ratio = of(values(Paired::ratio))?;
        self.row(case, (ours, Some((peer, ratio))), unit, goal, rounds.len(), note);
        Ok(())
    }

    /// Prints the median of a case that has no peer.
    pub fn alone(
        &self,
        case: &str,
        values: &[f64],
        unit: &str,
        goal: Option<Goal>,
        note: &str,
    ) -> Result<()> {
        let ours = median(values).with_context(|| format!("{case} was not measured"))?;
        self.row(case, (ours, None), unit, goal, values.len(), note);
        Ok(())
    }

    fn row(
        &self,
        case: &str,
        (ours, peer): (f64, Option<(f64, f64)>),
        unit: &str,
        goal: Option<Goal>,
        runs: usize,
        note: &str,
    ) {
        let (peer, ratio) = peer.unzip();
        let met = goal.map(|goal| goal.is_met(ours, ratio));
        println!(
            "{}",
            json!({
                "bench": self.bench, "case": case, "ours": ours, "peer": peer, "ratio": ratio,
                "unit": unit, "goal": goal.map(|goal| goal.to_string()), "met": met, "runs": runs, "note": note,
            })
        );
    }
}
