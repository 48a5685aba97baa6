//! Recorded frames keep the protocol stable. A change to a message fails these tests until the
//! protocol version is raised.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;

use super::*;
use crate::{
    build::messages::{RunnerToServer, ServerToRunner},
    routing::messages::{GatewayToServer, ServerToGateway},
};

/// Each line has a protocol version, a message such as `AgentToServer::Hello`, and a frame of that
/// message in hexadecimal. Never change the lines of a released version. Delete them when servers
/// no longer accept that version.
const FRAMES: &str = include_str!("frames.txt");

/// Decodes a frame and encodes the message again.
type Recode = fn(&[u8]) -> Result<Vec<u8>, rmp_serde::decode::Error>;

const DIRECTIONS: [(&str, Recode); 6] = [
    ("AgentToServer", recode::<AgentToServer>),
    ("ServerToAgent", recode::<ServerToAgent>),
    ("RunnerToServer", recode::<RunnerToServer>),
    ("ServerToRunner", recode::<ServerToRunner>),
    ("GatewayToServer", recode::<GatewayToServer>),
    ("ServerToGateway", recode::<ServerToGateway>),
];

fn recode<M: Serialize + DeserializeOwned>(
    frame: &[u8],
) -> Result<Vec<u8>, rmp_serde::decode::Error> {
    rmp_serde::from_slice(frame).map(|message: M| rmp_serde::to_vec_named(&message).unwrap())
}

fn frames() -> impl Iterator<Item = (u16, &'static str, Vec<u8>)> {
    FRAMES.lines().map(|line| {
        let [version, message, frame] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        (version.parse().unwrap(), message, hex::decode(frame).unwrap())
    })
}

#[test]
fn server_accepts_its_own_version_and_the_previous_one() {
    assert_eq!([5, 6, 7, 8].map(|machine| is_accepted(machine, 7)), [false, true, true, false]);
}

#[test]
fn frames_of_accepted_versions_are_read_and_written_the_same() {
    let mut changed = Vec::new();
    for (version, message, frame) in
        frames().filter(|(version, ..)| is_accepted(*version, PROTOCOL_VERSION))
    {
        let (_, recode) =
            DIRECTIONS.iter().find(|(direction, _)| message.starts_with(direction)).unwrap();
        let written = recode(&frame).unwrap_or_else(|error| {
            panic!("{message} of version {version} is no longer read: {error}")
        });
        // This prints the lines that a newly raised version needs.
        println!("{PROTOCOL_VERSION} {message} {}", hex::encode(&written));
        // Machines hash routes and desired state as they encode them, so a server must not add a
        // field that an older machine would drop.
        let is_frozen = version == PROTOCOL_VERSION || message.starts_with("ServerTo");
        if is_frozen && written != frame {
            changed.push((version, message));
        }
    }
    assert!(changed.is_empty(), "{changed:?} have changed: see docs/reference/compatibility.md");
}

#[test]
fn every_message_of_this_version_has_a_recorded_frame() {
    let recorded: BTreeSet<_> =
        frames().filter(|frame| frame.0 == PROTOCOL_VERSION).map(|frame| frame.1).collect();
    for (direction, recode) in DIRECTIONS {
        // Serde lists the variants of an enum, in back quotes, when it meets an unknown one.
        let error = recode(&rmp_serde::to_vec("Unknown").unwrap()).unwrap_err().to_string();
        let variants: Vec<_> = error.split('`').skip(3).step_by(2).collect();
        assert!(variants.contains(&"Heartbeat"), "{error}");
        for message in variants.iter().map(|variant| format!("{direction}::{variant}")) {
            assert!(recorded.contains(message.as_str()), "add a line for {message} to frames.txt");
        }
    }
}
