//! The `[content.s3]` table in a server's configuration file, and the S3 client built from it.

use std::{io, path::PathBuf, time::Duration};

use aws_sdk_s3::{
    Client, Config,
    config::{
        BehaviorVersion, Credentials, Region, RequestChecksumCalculation,
        ResponseChecksumValidation, StalledStreamProtectionConfig, retry::RetryConfig,
        timeout::TimeoutConfig,
    },
};
use serde::Deserialize;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one request, which sends at most one part.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPTS_MAX: u32 = 4;
const RETRY_FIRST_AFTER: Duration = Duration::from_millis(100);

/// A bucket that keeps the cluster's content.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3Settings {
    /// URL of the S3 server. Not needed for Amazon S3.
    pub endpoint: Option<String>,
    /// The bucket's region. The default is `us-east-1`, which servers without regions expect.
    pub region: Option<String>,
    pub bucket: String,
    /// Key prefix within the bucket. Only this cluster may use it.
    #[serde(default)]
    pub prefix: String,
    /// File with the lines `aws_access_key_id = …` and `aws_secret_access_key = …`.
    pub credentials_file: PathBuf,
}

/// Why `[content.s3]` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum S3SettingsError {
    #[error("failed to read the credentials of `[content.s3]` from {}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{} must have exactly one line `{key} = …`", path.display())]
    Credentials { path: PathBuf, key: &'static str },
    #[error("`{key}` of `[content.s3]` is wrong; write {expected}")]
    Invalid { key: &'static str, expected: &'static str },
}

impl S3Settings {
    /// The address of the bucket and prefix. It contains no credentials.
    pub fn location(&self) -> String {
        format!(
            "{}/{}/{}",
            self.endpoint.as_deref().map_or("s3:/", |url| url.trim_end_matches('/')),
            self.bucket,
            self.root()
        )
    }

    /// The prefix of all keys. It is either empty or ends in a slash.
    pub(super) fn root(&self) -> String {
        self.address().root()
    }

    fn address(&self) -> BucketAddress<'_> {
        BucketAddress {
            endpoint: self.endpoint.as_deref(),
            region: self.region.as_deref(),
            bucket: &self.bucket,
            prefix: &self.prefix,
        }
    }

    pub(super) fn client(&self) -> Result<Client, S3SettingsError> {
        let address = self.address();
        address.check().map_err(|(key, expected)| S3SettingsError::Invalid { key, expected })?;
        let path = &self.credentials_file;
        let text = std::fs::read_to_string(path)
            .map_err(|source| S3SettingsError::Unreadable { path: path.clone(), source })?;
        let credentials = credentials_in(&text)
            .map_err(|key| S3SettingsError::Credentials { path: path.clone(), key })?;
        Ok(address.client(credentials))
    }
}

/// A place in a bucket.
#[derive(Debug, Clone, Copy)]
pub struct BucketAddress<'a> {
    pub endpoint: Option<&'a str>,
    pub region: Option<&'a str>,
    pub bucket: &'a str,
    pub prefix: &'a str,
}

impl BucketAddress<'_> {
    pub(super) fn root(&self) -> String {
        self.prefix
            .split('/')
            .filter(|part| !part.is_empty())
            .flat_map(|part| [part, "/"])
            .collect()
    }

    /// The error names the wrong part, and what is expected there.
    pub(super) fn check(&self) -> Result<(), (&'static str, &'static str)> {
        // With plain names, a key needs no escaping when it is the source of a copy.
        let is_plain = |name: &str| {
            !name.starts_with('.')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        };
        let is_url = |url: &str| {
            !url.contains('@')
                && reqwest::Url::parse(url)
                    .is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
        };

        if self.bucket.is_empty() || !is_plain(self.bucket) {
            Err(("bucket", "only its name, such as `swell`"))
        } else if !self.prefix.split('/').all(is_plain) {
            Err(("prefix", "letters, digits and `- _ . /`, such as `clusters/production`"))
        } else if !self.endpoint.is_none_or(is_url) {
            Err(("endpoint", "a URL without a password, such as `https://s3.example:9000`"))
        } else {
            Ok(())
        }
    }

    pub(super) fn client(&self, credentials: Credentials) -> Client {
        let mut config = Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new(self.region.unwrap_or("us-east-1").to_owned()))
            .credentials_provider(credentials)
            // S3 servers other than Amazon's refuse the default checksums (aws-sdk-rust#1240). The
            // signature already covers each body's SHA-256.
            .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
            .response_checksum_validation(ResponseChecksumValidation::WhenRequired)
            .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
            .retry_config(
                RetryConfig::standard()
                    .with_max_attempts(ATTEMPTS_MAX)
                    .with_initial_backoff(RETRY_FIRST_AFTER),
            )
            .timeout_config(
                TimeoutConfig::builder()
                    .connect_timeout(CONNECT_TIMEOUT)
                    .operation_attempt_timeout(ATTEMPT_TIMEOUT)
                    .build(),
            );

        if let Some(endpoint) = self.endpoint {
            config = config.endpoint_url(endpoint.trim_end_matches('/')).force_path_style(true);
        }
        Client::from_conf(config.build())
    }
}

/// Parses the text of a credentials file. The error is the key that does not occur exactly once.
pub(super) fn credentials_in(text: &str) -> Result<Credentials, &'static str> {
    let value = |key: &'static str| {
        let mut lines = text
            .lines()
            .filter_map(|line| line.split_once('='))
            .filter(|(name, _)| name.trim() == key);
        match (lines.next(), lines.next()) {
            (Some((_, value)), None) => Ok(value.trim().trim_matches('"').to_owned()),
            _ => Err(key),
        }
    };
    let id = value("aws_access_key_id")?;
    Ok(Credentials::new(id, value("aws_secret_access_key")?, None, None, "file"))
}
