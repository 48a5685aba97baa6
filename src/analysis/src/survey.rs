//! What a gateway samples through all bakes of a rollout: the names in answers, and the routes that
//! users reach. A rare route needs several bakes, and a user who returns must still count once.
//!
//! - `answers`: the names in each route's answers, by address
//! - `journeys`: the users of each route

mod answers;
mod journeys;

pub use self::answers::Ticket;
use self::{answers::Answers, journeys::Journeys};
use crate::{
    observation::{Familiarity, Observation},
    outline::Outline,
    report::{Report, survey::Surveyed},
    route::Route,
    split::{Arm, User, Weight},
};

/// A gateway's samples of one service. A weight that falls needs a new survey. Its size is bounded.
#[derive(Debug, Default)]
pub struct Survey {
    answers: Answers,
    journeys: Journeys,
}

impl Survey {
    /// Counts an exchange while the new release has `weight`. `familiarity` comes from the old
    /// release's profile, and `own_route` from that of the release that answered.
    pub fn observe(
        &mut self,
        user: User,
        weight: Weight,
        seen: &Observation<'_>,
        familiarity: &Familiarity,
        own_route: Option<Route>,
    ) {
        self.journeys.observe(user, weight, seen, familiarity, own_route);
    }

    /// Decides in the Unix `second` whether an answer is sampled, of which only the headers have
    /// come. `familiarity` comes from the old release's profile.
    pub fn ticket(
        &mut self,
        arm: Arm,
        seen: &Observation<'_>,
        familiarity: &Familiarity,
        second: u64,
    ) -> Option<Ticket> {
        self.answers.ticket(arm, familiarity.route?, seen, second)
    }

    /// Records the answer for which `ticket` was given.
    pub fn record(&mut self, ticket: Ticket, outline: &Outline) {
        self.answers.record(ticket, outline);
    }

    /// Adds everything found so far to the `report` of the running bake.
    pub fn add_to(&self, report: &mut Report) {
        let (everybody, known, added) = self.journeys.usages();
        let losses = self.answers.losses();
        report.surveyed = Surveyed { losses, names: self.answers.names(), everybody, known, added };
    }
}

#[cfg(test)]
mod tests;
