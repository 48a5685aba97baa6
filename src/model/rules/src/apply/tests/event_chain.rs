//! Tests the hash chain of events, and the bound of their texts.

use swell_records::event::{Event, EventKind};
use swell_values::{
    ids::TokenId,
    principal::{Principal, Role},
    subject::Subject,
    testing::name,
};

use crate::testing::World;

#[test]
fn audit_lists_all_that_people_did_and_of_machines_only_what_concerns_security() {
    let event = World::new().applied.remove(0).events.remove(0);
    for (role, subject, kind, is_audited) in [
        (Role::Developer, Subject::Cluster, EventKind::BackupStarted, true),
        (Role::System, Subject::Cluster, EventKind::BackupStarted, false),
        (Role::System, Subject::Token(TokenId(1)), event.kind, true),
        (Role::Runner, Subject::Secret(name("key")), event.kind, true),
        (Role::Agent, Subject::Cluster, EventKind::AccessDenied, true),
        (Role::Server, Subject::Cluster, EventKind::ServerJoined, true),
        (Role::System, Subject::Cluster, EventKind::ClusterEventsLost, true),
    ] {
        let event =
            Event { principal: Principal::new(role, "ada"), subject, kind, ..event.clone() };
        assert_eq!(event.is_audited(), is_audited, "{event:?}");
    }
}
