//! Tests the reports of attempts.

use swell_pipeline_file::CACHES_MAX;
use swell_records::build::{
    AttemptEnd, BuildAction, LossReason, cache::CacheOutcome, facts::AttemptFacts,
};
use swell_values::ids::BuildId;
use swell_wire::build::report::AttemptReport;

use crate::testing::{FILE, artifact};

#[test]
fn texts_are_cut_and_an_invalid_pipeline_file_is_rejected() {
    let build = BuildId(1);
    let attempt = 1;
    let lost = |count| AttemptEnd::Lost(LossReason::Reported("€".repeat(count)));
    let action =
        AttemptReport::Ended { end: lost(100_000), log: None }.into_action((build, attempt));
    assert_eq!(
        action,
        Ok(BuildAction::EndAttempt { build, attempt, end: lost(8192 / 3), log: None })
    );

    let with = |file: &str| AttemptReport::Succeeded {
        artifact: artifact(1),
        file: file.into(),
        log: None,
    };
    assert!(with(FILE).into_action((build, attempt)).is_ok());
    assert_eq!(
        with("[deploy.production]\nwaves = []").into_action((build, attempt)).unwrap_err().code(),
        "invalid"
    );
}

#[test]
fn reported_caches_are_cut_to_their_bounds_and_lose_control_characters() {
    let build = BuildId(1);
    let attempt = 1;
    let with = |path: String, count: usize| {
        let caches = vec![CacheOutcome { path, ..CacheOutcome::default() }; count];
        Box::new(AttemptFacts { caches, ..AttemptFacts::default() })
    };
    let action = AttemptReport::Facts(with(format!("\x1b{}", "é".repeat(81)), CACHES_MAX + 1))
        .into_action((build, attempt));

    assert_eq!(
        action,
        Ok(BuildAction::RecordFacts { build, attempt, facts: with("é".repeat(80), CACHES_MAX) })
    );
}
