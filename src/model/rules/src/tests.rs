//! Tests of the names and limits on which scripts, stored data and other versions of the program
//! rely.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use swell_records::{
    build::{
        cache::{CacheCall, CacheResult},
        egress::EgressOutcome,
        test_results::FAILED_TESTS_BYTES_MAX,
    },
    cluster::Level,
    fleet::{
        TargetState,
        observation::{InstanceState, Progress},
    },
    health::{HealthState, TargetHealth},
    idempotency::IDEMPOTENCY_KEY_AGE_MAX,
    rollout::{RestartState, WaveStatus},
    tables::Table,
    token::{Denial, EXPIRY_WARNING, RENEWAL_GRACE},
    trigger::Provider,
};
use swell_values::{image::ENV_BYTES_MAX, secret::VALUE_BYTES_MAX};
use swell_wire::{
    build::{
        messages::LOG_BATCH_BYTES,
        report::{REPORT_BYTES_MAX, UploadKind},
    },
    protocol::{FRAME_BYTES_MAX, ROUTES_BYTES_MAX},
};

/// Asserts that each of `names` deserializes to a value whose name is the same text.
fn assert_read_back<T: DeserializeOwned>(name_of: fn(T) -> &'static str, names: &str) {
    for name in names.split(' ') {
        assert_eq!(name_of(serde_json::from_value(name.into()).unwrap()), name);
    }
}

#[test]
fn name_that_is_shown_is_the_one_that_is_read() {
    assert_read_back(CacheCall::name, "lookup get missing put save");
    assert_read_back(CacheResult::name, "hit fallback miss");
    assert_read_back(UploadKind::name, "artifact manifest tests log");
    assert_read_back(EgressOutcome::name, "reached not-listed other-host unreachable proxy-failed");
    assert_read_back(EgressOutcome::name, "private-address protected-address");
    assert_read_back(Progress::name, "fetching starting healthy unhealthy failed stopping stopped");
    assert_read_back(InstanceState::name, "starting serving unhealthy draining");
    assert_read_back(HealthState::name, "stopped healthy starting degraded down unknown");
    assert_read_back(RestartState::name, "restarting restarted failed superseded");
    assert_read_back(
        Provider::name,
        "github gitlab gitea forgejo gogs bitbucket-cloud bitbucket-dc",
    );
    assert_read_back(
        Denial::name,
        "unknown-token token-expired token-revoked token-used-up bad-signature forbidden",
    );
    assert_read_back(
        Denial::name,
        "unknown-certificate certificate-expired certificate-needed other-generation",
    );
}

#[test]
fn states_that_are_only_shown_keep_their_names() {
    assert_eq!(
        [Level::Normal, Level::Low, Level::High].map(Level::name),
        ["normal", "low-water", "high-water"]
    );

    let states = [TargetState::Connected, TargetState::Disconnected, TargetState::Lost];
    assert_eq!(states.map(TargetState::name), ["connected", "disconnected", "lost"]);
    let health = [
        TargetHealth::Healthy,
        TargetHealth::Starting,
        TargetHealth::Unhealthy,
        TargetHealth::Unreachable,
    ];

    assert_eq!(health.map(TargetHealth::name), ["healthy", "starting", "unhealthy", "unreachable"]);
    let waves = [WaveStatus::Waiting, WaveStatus::Active, WaveStatus::Passed, WaveStatus::Failed];
    assert_eq!(waves.map(WaveStatus::name), ["waiting", "active", "passed", "failed"]);
}

#[test]
fn no_two_tables_share_a_column_family() {
    assert_eq!(BTreeSet::from(Table::ALL.map(Table::name)).len(), Table::ALL.len());
}

/// During an upgrade, the sender and the receiver of a message run different versions, and each
/// applies its own limit. The limits must therefore not change.
#[test]
fn limits_of_messages_are_those_that_other_versions_expect() {
    let bytes = [FRAME_BYTES_MAX, ROUTES_BYTES_MAX, LOG_BATCH_BYTES, REPORT_BYTES_MAX];
    assert_eq!(bytes, [4096, 65_536, 128, 1088].map(|kib| kib * 1024));
    assert_eq!(FAILED_TESTS_BYTES_MAX, 1024 * 1024);
}

#[test]
fn limits_of_images_and_secrets_are_those_that_users_rely_on() {
    assert_eq!([ENV_BYTES_MAX, VALUE_BYTES_MAX], [16, 64].map(|kib| kib * 1024));
}

#[test]
fn periods_are_those_that_users_are_promised() {
    assert_eq!(
        [IDEMPOTENCY_KEY_AGE_MAX, EXPIRY_WARNING, RENEWAL_GRACE].map(|time| time.0),
        [1, 14, 90].map(|days| days * 86_400_000)
    );
}
