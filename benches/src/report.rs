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

/// The figures of one row. A case without a peer has only `ours`.
struct Medians {
    ours: f64,
    peer: Option<f64>,
    ratio: Option<f64>,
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
        let medians = Medians { ours, peer: Some(peer), ratio: Some(ratio) };
        self.row(case, medians, unit, goal, rounds.len(), note);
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
        self.row(case, Medians { ours, peer: None, ratio: None }, unit, goal, values.len(), note);
        Ok(())
    }

    fn row(
        &self,
        case: &str,
        medians: Medians,
        unit: &str,
        goal: Option<Goal>,
        runs: usize,
        note: &str,
    ) {
        let Medians { ours, peer, ratio } = medians;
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
