//! Finds the errors in a service's masked output, and counts them by kind. Does no I/O. The output
//! may be hostile, so the work is linear and the memory is bounded.
//!
//! - `frames`: recognizes one frame of a stack trace
//! - `headline`: recognizes the line that states an error
//! - `json`: takes the message and the stack trace from a structured log line
//! - `scanner`: joins lines into errors
//! - `counts`: groups errors by kind

pub(crate) mod counts;
mod frames;
mod headline;
mod json;
pub(crate) mod scanner;
#[cfg(test)]
mod tests;
