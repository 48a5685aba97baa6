//! The words for remedies. This is the only place that knows their sentences and command lines.

mod button;
mod commands;
mod data;
mod steps;
mod words;

use serde::{Deserialize, Serialize};
use swell_records::{
    rejection::Rejection,
    remedy::{DataRemedy, Remedy},
};
use utoipa::ToSchema;

use crate::open::Open;

pub use self::button::RemedyButton;
use self::words::Words;

/// One thing that a person can do about a refusal, a blocked rollout or a condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Remedy)]
pub struct RemedyView {
    /// Whether the remedy changes something, and where.
    #[schema(value_type = RemedyKind)]
    pub kind: Open<RemedyKind>,
    /// The advice as a sentence, which includes the command line.
    pub text: String,
    /// The command line, if there is one. Words in capitals are for the person to fill in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// For the kind `repeat`, the options to add to the refused command line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<String>,
    /// The action and its arguments, if the dashboard can offer it as a button.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub button: Option<RemedyButton>,
}

/// The kind of a remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RemedyKind {
    /// A command that changes something.
    Action,
    /// The refused command, with a consent or another argument.
    Repeat,
    /// A command that only reads.
    Look,
    /// Something that ends by itself.
    Wait,
    /// A step outside Groundswell.
    Step,
}

impl From<&Remedy> for RemedyView {
    fn from(remedy: &Remedy) -> Self {
        let Words { text, command, options } = commands::words(remedy);
        let kind = Open::Known(kind_of(remedy));
        Self { kind, text, command, options, button: RemedyButton::of(remedy) }
    }
}

/// The views of `remedies`, in their order.
pub fn views(remedies: &[Remedy]) -> Vec<RemedyView> {
    remedies.iter().map(RemedyView::from).collect()
}

/// The sentences of `remedies` in one line. Alternatives are joined by "or", and something to read
/// is no alternative.
pub fn hint(remedies: &[Remedy]) -> String {
    let mut parts = Vec::new();
    let mut has_alternative = false;
    for remedy in remedies {
        let text = commands::words(remedy).text;
        let is_alternative = kind_of(remedy) != RemedyKind::Look;
        parts.push(if is_alternative && has_alternative { format!("or {text}") } else { text });
        has_alternative |= is_alternative;
    }
    parts.join("; ")
}

/// The command line of `remedy`, for a sentence that has words of its own. Empty if it has none.
pub fn command(remedy: &Remedy) -> String {
    commands::words(remedy).command.unwrap_or_default()
}

/// The hint for a refusal.
pub fn hint_for(rejection: &Rejection) -> String {
    // All blockers must go, so the remedies of one are no alternatives to those of another.
    if let Rejection::InUse { blockers, .. } = rejection {
        let hints: Vec<_> = blockers.iter().map(|blocker| hint(&blocker.remedies())).collect();
        return hints.join("; ");
    }
    hint(&rejection.remedies())
}

fn kind_of(remedy: &Remedy) -> RemedyKind {
    match remedy {
        Remedy::Repeat(_) | Remedy::Data(DataRemedy::AllowRevokedSecrets) => RemedyKind::Repeat,
        Remedy::Data(
            DataRemedy::ChooseMethod(_)
            | DataRemedy::Exempt(_)
            | DataRemedy::FreeSpace(_)
            | DataRemedy::UpgradeAgent(_),
        ) => RemedyKind::Step,
        Remedy::Look(_) | Remedy::Data(DataRemedy::Show(_) | DataRemedy::ShowDestination) => {
            RemedyKind::Look
        }
        Remedy::Wait(_) => RemedyKind::Wait,
        Remedy::Step(_) => RemedyKind::Step,
        _ => RemedyKind::Action,
    }
}

#[cfg(test)]
mod tests {
    use swell_records::{lifecycle::Blocker, restore::RestoreRejection, secret::SecretRejection};
    use swell_values::{ids::RolloutId, subject::Subject, testing::name};

    use super::*;

    #[test]
    fn alternatives_are_joined_by_or_and_lists_are_not() {
        let held =
            Rejection::Held { subject: Subject::Cluster, holder: Subject::Rollout(RolloutId(7)) };
        assert_eq!(hint_for(&held), "wait for r7; or stop the rollout with `swell abort r7`");

        let unknown = Rejection::NotFound(Subject::Repository(name("shop")));
        assert_eq!(
            hint_for(&unknown),
            "`swell repo ls` lists them; make one with `swell repo create NAME`"
        );
    }

    #[test]
    fn every_blocker_has_its_own_way_out() {
        let blockers = ["shop", "hello"].map(|pipeline| Blocker::Deployment {
            environment: name("test"),
            pipeline: name(pipeline),
        });
        let in_use = Rejection::InUse {
            subject: Subject::Environment(name("test")),
            blockers: blockers.into(),
        };
        assert_eq!(
            hint_for(&in_use),
            "stop shop with `swell undeploy shop --env test`; stop hello with `swell undeploy hello --env test`"
        );
    }

    /// A refused `swell accessory apply` was once told to add the option to `swell deploy`.
    #[test]
    fn consent_is_an_option_of_whichever_command_was_refused() {
        let unlocated = RestoreRejection::DataUnlocated {
            deployment: name("shop+db/production"),
            service: name("db"),
            suspect: None,
        };
        let hint = hint_for(&unlocated.into());
        assert!(hint.contains("--allow-empty-data"), "{hint}");
        assert!(!hint.contains("swell deploy"), "{hint}");
    }

    #[test]
    fn hint_for_a_secret_in_use_says_that_the_general_value_may_take_its_place() {
        let in_use = SecretRejection::InUse {
            name: name("db"),
            pipeline: name("shop"),
            environment: name("production"),
        };
        let hint = hint_for(&in_use.into());
        assert!(hint.contains("general value"), "{hint}");
    }
}
