//! The summary at the end of the demonstration: what happened, and how long each scene took.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::traffic::Met;

/// The scenes so far.
#[derive(Default)]
pub struct Story {
    scenes: Vec<(&'static str, Duration)>,
}

impl Story {
    /// Plays a scene and remembers how long it took.
    pub fn scene<T>(&mut self, name: &'static str, play: impl FnOnce() -> Result<T>) -> Result<T> {
        println!("\n  {}. {name}", self.scenes.len() + 1);
        let began = Instant::now();
        let played = play().with_context(|| format!("scene {}: {name}", self.scenes.len() + 1))?;
        self.scenes.push((name, began.elapsed()));
        Ok(played)
    }

    /// Prints the summary. `answered` and `failed` count the requests that the bad version answered
    /// and failed. Each request counts as a separate user.
    pub fn tell(&self, met: &Met, answered: u64, failed: usize) {
        println!("\n  What happened\n");
        for (number, (name, took)) in self.scenes.iter().enumerate() {
            println!("  {}. {:>6.1} s  {name}", number + 1, took.as_secs_f64());
        }
        let reached = answered + failed as u64;
        let others = met.failures.len() - failed;
        println!("\n  {} users asked for a page while versions changed.", met.requests());
        println!(
            "  The bad version reached {reached} of them and failed {failed}. {others} other requests failed."
        );
        println!();
    }
}
