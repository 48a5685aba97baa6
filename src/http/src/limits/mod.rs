//! Limits on connections and requests, so that no sender and no kind of load locks the others out.

pub mod attempt_uploads;
pub mod connections;
pub mod data_streams;
pub mod framing;
pub mod quotas;
pub mod request_classes;
