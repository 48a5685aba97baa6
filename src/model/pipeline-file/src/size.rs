//! The size of a release as a target is sent it. That can be far more than the size of the file,
//! because each service gets its own copy of the environment's variables, and of its image's
//! settings. The size is computed without making those copies.

use serde::{Deserialize, Serialize};
use swell_values::{
    check::{Check, is_enforced},
    encoded,
    ids::EnvironmentName,
};

use crate::{PipelineFile, Service, interpolate::growth_max};

/// The most bytes that the services of a release may take in one environment. It is half of a
/// session's frame, which leaves room for the ports and bindings that each target adds.
pub const RELEASE_BYTES_MAX: usize = 2 << 20;

/// The size of a release that exceeds [`RELEASE_BYTES_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the release is too large: with the environment's variables in each, the settings of its \
     services have {bytes} bytes, but the limit is {RELEASE_BYTES_MAX}"
)]
pub struct Oversize {
    pub bytes: u64,
}

impl Oversize {
    /// How to make a release smaller.
    pub const HINT: &str = "set large variables only for the services that need them, or move \
                            them into a packaged file or a secret";
}

impl PipelineFile {
    /// Checks the size of the release in `environment`.
    ///
    /// Only services add up. An accessory is a release of its own, and a target fetches each task
    /// and the values of secrets with separate requests.
    pub fn check_size_in(&self, environment: &EnvironmentName) -> Result<(), Oversize> {
        self.check_size_with(self.variables_bytes(environment))
    }

    /// Checks the size of the release in every environment.
    pub fn check_size(&self) -> Result<(), Oversize> {
        let largest = self.largest_environment();
        self.check_size_with(largest.map_or(0, |name| self.variables_bytes(name)))
    }

    /// The environment whose variables take the most bytes.
    pub(crate) fn largest_environment(&self) -> Option<&EnvironmentName> {
        self.environment.keys().max_by_key(|name| self.variables_bytes(name))
    }

    fn variables_bytes(&self, environment: &EnvironmentName) -> usize {
        let Some(settings) = self.environment.get(environment) else { return 0 };
        let growth: usize = settings.env.values().map(|text| growth_max(text)).sum();
        encoded::length(&settings.env) + growth
    }

    fn check_size_with(&self, variables_bytes: usize) -> Result<(), Oversize> {
        let texts = self.service.values().flat_map(Service::texts);
        let growth: usize = texts.map(|text| growth_max(text)).sum();
        let bytes = encoded::length(&self.service) + growth + self.service.len() * variables_bytes;
        if bytes > RELEASE_BYTES_MAX && is_enforced(Check::ReleaseSize) {
            return Err(Oversize { bytes: bytes as u64 });
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn services(count: usize) -> String {
        (0..count).map(|number| format!("service.s{number}.command = ['s']\n")).collect()
    }

    #[test]
    fn small_file_that_expands_beyond_the_limit_is_refused_with_its_size() {
        let text = |count| {
            let value = "x".repeat(35_000);
            format!("{}[environment.dev.env]\nA = '{value}'\nB = '{value}'", services(count))
        };
        assert!(PipelineFile::parse(&text(29)).is_ok());

        let found = PipelineFile::parse(&text(64)).unwrap_err().remove(0);
        assert_eq!(found.code, "too_large");
        assert_eq!(found.path, "environment.dev.env");
        assert!(found.message.contains("have 44"), "{}", found.message);
        assert!(found.message.ends_with("the limit is 2097152"), "{}", found.message);
    }

    #[test]
    fn address_counts_with_the_length_that_it_may_have() {
        let text = format!("{}service.s0.env.A = '{}'", services(1), "${url}".repeat(10_000));
        assert_eq!(PipelineFile::parse(&text).unwrap_err()[0].code, "too_large");
    }

    #[test]
    fn variable_that_is_set_without_a_build_counts_for_each_service() {
        let file = PipelineFile::parse(&services(64)).unwrap();
        let variables = [("A".to_owned(), Some("x".repeat(35_000)))].into();
        let found = file.with_variables(&"dev".parse().unwrap(), variables).unwrap_err();
        assert_eq!(found.code, "too_large");
    }
}
