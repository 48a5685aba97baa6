//! The words for remedies. This is the only place that knows their sentences and command lines.

mod button;
mod commands;
mod steps;
mod words;

use serde::{Deserialize, Serialize};
use swell_records::remedy::Remedy;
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

fn kind_of(remedy: &Remedy) -> RemedyKind {
    match remedy {
        Remedy::Repeat(_) => RemedyKind::Repeat,
        Remedy::Look(_) => RemedyKind::Look,
        Remedy::Wait(_) => RemedyKind::Wait,
        Remedy::Step(_) => RemedyKind::Step,
        _ => RemedyKind::Action,
    }
}
