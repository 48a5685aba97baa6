//! Protected environments: which releases may enter, who must approve, and when nothing is
//! deployed.

pub(crate) mod apply;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
