//! Remembers what was said about one build or rollout, and since when it is at its stage.

use super::{lines, resource::FollowedResource, traffic, words};

/// Turns the successive views of one build or rollout into lines. Times are in milliseconds since
/// 1970.
#[derive(Debug)]
pub struct Narrator {
    last: Option<FollowedResource>,
    /// When the present state was first seen.
    state_seen_at: u64,
    /// Whether the state before it was seen too.
    has_seen_change: bool,
    figures_every_ms: u64,
    /// The earliest time for the next line of traffic metrics.
    figures_at: u64,
}

impl Narrator {
    /// A narrator that gives the metrics of a bake at most once in `figures_every_ms`.
    pub fn new(figures_every_ms: u64) -> Self {
        Self {
            last: None,
            state_seen_at: 0,
            has_seen_change: false,
            figures_every_ms,
            figures_at: 0,
        }
    }

    /// Takes the newest view, and returns one line for each change.
    pub fn see(&mut self, resource: &FollowedResource, now: u64) -> Vec<String> {
        let mut lines = lines::changes(self.last.as_ref(), resource);
        if let FollowedResource::Rollout(rollout) = resource
            && now >= self.figures_at
            && let Some(figures) = traffic::figures(rollout)
        {
            self.figures_at = now.saturating_add(self.figures_every_ms);
            lines.push(format!("{} {figures}", rollout.id));
        }

        if self.last.as_ref().is_none_or(|last| last.state() != resource.state()) {
            self.state_seen_at = now;
            self.has_seen_change = self.last.is_some();
        }
        self.last = Some(resource.clone());
        lines
    }

    /// How long `resource`, the newest view, has been at its stage: `12s`, or `at least 12s` if the
    /// stage began before it was followed and the server does not say when.
    pub fn stage_time(&self, resource: &FollowedResource, now: u64) -> String {
        let since = |began: u64| words::duration(now.saturating_sub(began));
        match resource.state_began_at() {
            Some(began) => since(began),
            None if self.has_seen_change => since(self.state_seen_at),
            None => format!("at least {}", since(self.state_seen_at)),
        }
    }

    /// A line that says what `resource`, the newest view, waits for. It is repeated while nothing
    /// changes, so that a command does not appear to hang.
    pub fn heartbeat(&self, resource: &FollowedResource, now: u64) -> String {
        let passed = self.stage_time(resource, now);
        let waiting = resource.waiting().map(|waiting| format!("; {waiting}")).unwrap_or_default();
        format!("{} {} for {passed}{waiting}", resource.id(), resource.stage())
    }
}
