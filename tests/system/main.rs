//! The whole system: real `swell` processes, real git, real containers, real ports. A test asserts what a user would notice.

#![allow(clippy::unwrap_used)]

mod actors;
mod build_limits;
mod changes;
mod chaos;
mod conditions;
mod crash_points;
mod faults;
mod floods;
mod harness;
mod health;
mod life;
mod lone_server;
mod notifications;
mod outage;
mod policy;
mod push;
mod pusher;
mod refusals;
mod repositories;
mod runner_token;
mod runners;
mod scene;
mod spare_gateway;
mod switch_outage;
mod tokens;
mod traffic;
mod upstream;
