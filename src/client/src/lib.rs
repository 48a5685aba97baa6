//! The typed client of the HTTP API, which the command line and the load generator use. It prints
//! nothing, and reads no settings.
//!
//! A function of [`api`] describes an operation as a [`Request`]. A [`Client`] sends the request,
//! and returns an [`Answer`]. Other crates have no other way to make a request.
//!
//! - `api`, `request`, `answer`: the operations, and their typed requests and responses
//! - `client`, `pages`, `sse`: failover between servers, lists, and streams of events
//! - `response`, `retry`: the result of one try, and the delay before the next
//! - `error`, `problem`: why a request failed
//! - `machine`: the requests of a machine that joins a cluster
//! - `trust`: the first contact with a cluster that is known by the hash of its CA
//! - `visitor`: requests for the pages of a deployed application

mod answer;
pub mod api;
mod client;
mod error;
pub mod machine;
mod pages;
mod problem;
mod request;
mod response;
mod retry;
pub mod sse;
mod trust;
pub mod visitor;

pub use answer::Answer;
pub use client::Client;
pub use error::{ClientError, ErrorKind};
pub use pages::{PAGE_ITEMS, PAGES_MAX, Pages};
pub use request::Request;
pub use reqwest::{Certificate, Url};
pub use response::Download;
pub use trust::fetch_authority;
