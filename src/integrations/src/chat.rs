//! Notifications as messages for a chat, in the format of Slack's incoming webhooks, which
//! Mattermost accepts too: `{"text": "…"}`.

use serde_json::{Value, json};

/// Maximum number of events that a message lists. The rest are only counted.
const LINES_MAX: usize = 5;
const REASON_CHARS_MAX: usize = 600;

/// Builds the message about `count` events. `events` holds the first of them, as the API renders
/// them. Each listed event gets a sentence and a link into the dashboard at `dashboard`.
pub(crate) fn payload(events: &[Value], count: u64, dashboard: &str) -> String {
    let line = |event: &Value| {
        let text = |key: &str| event[key].as_str().unwrap_or_default();
        let reason: String = text("why").chars().take(REASON_CHARS_MAX).collect();
        let sentence = if reason.is_empty() {
            format!("{}.", text("summary"))
        } else {
            format!("{}: {reason}", text("summary"))
        };
        let link = format!("{}/ui{}", dashboard.trim_end_matches('/'), page(event));
        format!("{}{} {link}", harmless(&sentence), link_label(event))
    };

    let mut lines: Vec<String> = events.iter().take(LINES_MAX).map(line).collect();
    if let more @ 1.. = count.saturating_sub(lines.len() as u64) {
        lines.push(format!("There are {more} more of this kind."));
    }
    json!({ "text": lines.join("\n") }).to_string()
}

/// Says what the link leads to, if the event is a finding about a release. The message itself never
/// has a service's output, because a chat has readers who may not read the service's logs.
fn link_label(event: &Value) -> &'static str {
    let is_finding = page(event).starts_with("/rollouts/") && event["data"]["service"].is_string();
    if is_finding { ". Details and new errors:" } else { "" }
}

/// The path of the page that shows what the event is about.
fn page(event: &Value) -> String {
    let subject = event["subject"].as_str().unwrap_or_default();
    match (subject.split_once('/').unwrap_or((subject, "")), event["pipeline"].as_str()) {
        ((kind @ ("build" | "rollout" | "task" | "target"), name), _) => format!("/{kind}s/{name}"),
        (("environment", name), Some(pipeline)) => format!("/deployments/{pipeline}/{name}"),
        (("gateway", _), _) => "/cluster".to_owned(),
        _ => "/activity".to_owned(),
    }
}

/// Escapes untrusted text so that it cannot mention a channel or hide a URL behind a label. The
/// result is a single line.
fn harmless(text: &str) -> String {
    let escaped =
        text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace("](", "] (");
    let mut plain = String::new();
    let mut characters = escaped.chars().peekable();
    while let Some(character) = characters.next() {
        plain.push(if character.is_control() { ' ' } else { character });
        // A zero-width space keeps `@channel` from notifying anybody. `shop@12` stays as it is.
        if character == '@' && characters.peek().is_some_and(|next| !next.is_ascii_digit()) {
            plain.push('\u{200b}');
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_has_a_sentence_and_a_link_for_each_event_and_mentions_nobody() {
        let approval = json!({ "subject": "rollout/r7", "summary": "The rollout of shop@12 to production waits for approval" });
        let hostile = json!({ "subject": "cluster", "summary": "It failed", "why": "<!channel> @here\n[bank](http://evil)" });
        let message: Value =
            serde_json::from_str(&payload(&[approval, hostile], 9, "https://swell.test/")).unwrap();
        let expected = "The rollout of shop@12 to production waits for approval. https://swell.test/ui/rollouts/r7\n\
            It failed: &lt;!channel&gt; @\u{200b}here [bank] (http://evil) https://swell.test/ui/activity\n\
            There are 7 more of this kind.";
        assert_eq!(message, json!({ "text": expected }));
    }
}
