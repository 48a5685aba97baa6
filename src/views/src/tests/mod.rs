//! Tests of sentences in `api` that need a state made by the rules.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod judgment;
