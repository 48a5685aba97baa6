//! People who sign in through the identity provider. A sign-in is a token that the provider keeps
//! alive. Talking to the provider and verifying its answers happen elsewhere.

pub(crate) mod apply;
mod names;
mod provider;
mod renewal;
pub(crate) mod sign_ins;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
