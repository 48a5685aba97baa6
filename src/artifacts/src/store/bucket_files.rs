//! Small files in an S3 bucket, by name. Each is written and read in one request.

use std::{
    io::{self, ErrorKind},
    time::Duration,
};

use aws_sdk_s3::{
    Client,
    error::{ProvideErrorMetadata, SdkError},
};
use futures::FutureExt as _;
use tokio::time::timeout;

use super::{
    bucket::status_of,
    s3_settings::{BucketAddress, credentials_in},
};
use swell_system::error_chain::chain;

/// How long the body of a file may take. The client's own timeout ends with the headers.
const BODY_TIMEOUT: Duration = Duration::from_secs(120);
/// Pages of a listing, each with up to 1,000 names.
const PAGES_MAX: usize = 1000;

/// A name in a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub name: String,
    pub is_folder: bool,
}

/// The files below a prefix of a bucket. Names are paths with `/`.
pub struct BucketFiles {
    client: Client,
    bucket: String,
    root: String,
}

impl BucketFiles {
    /// Checks the address and the text of a credentials file. It sends no request.
    pub fn new(address: BucketAddress<'_>, credentials: &str) -> io::Result<Self> {
        let invalid = |why: String| io::Error::new(ErrorKind::InvalidInput, why);
        address.check().map_err(|(part, expected)| {
            invalid(format!("the {part} is wrong; write {expected}"))
        })?;
        let credentials = credentials_in(credentials).map_err(|key| {
            invalid(format!("the credentials must have exactly one line `{key} = …`"))
        })?;
        Ok(Self {
            client: address.client(credentials),
            bucket: address.bucket.to_owned(),
            root: address.root(),
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.root)
    }

    /// Writes or replaces a file atomically.
    pub async fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        let request = self.client.put_object().bucket(&self.bucket).key(self.key(name));
        request.body(bytes.into()).send().boxed().await.map(drop).map_err(failed)
    }

    /// Reads a file. The error is `NotFound` only if the bucket exists and lacks it, and
    /// `InvalidData` if it has more than `bytes_max`.
    pub async fn get(&self, name: &str, bytes_max: usize) -> io::Result<Vec<u8>> {
        let request = self.client.get_object().bucket(&self.bucket).key(self.key(name));
        let mut body = request.send().boxed().await.map_err(failed)?.body;
        let read = async {
            let mut bytes = Vec::new();
            while let Some(chunk) = body.try_next().await.map_err(io::Error::other)? {
                if bytes.len() + chunk.len() > bytes_max {
                    let why = format!("{name} is too large");
                    return Err(io::Error::new(ErrorKind::InvalidData, why));
                }
                bytes.extend_from_slice(&chunk);
            }
            Ok(bytes)
        };
        timeout(BODY_TIMEOUT, read).await?
    }

    /// Removes a file, if it exists.
    pub async fn remove(&self, name: &str) -> io::Result<()> {
        let request = self.client.delete_object().bucket(&self.bucket).key(self.key(name));
        match request.send().boxed().await.map_err(failed) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Lists the names directly in `folder`.
    pub async fn list(&self, folder: &str) -> io::Result<Vec<Entry>> {
        let prefix = format!("{}/", self.key(folder));
        let entry = |key: Option<&str>, is_folder: bool| {
            let name = key?.strip_prefix(&prefix)?.trim_end_matches('/');
            let is_plain = !matches!(name, "" | "." | "..") && !name.contains('/');
            is_plain.then(|| Entry { name: name.to_owned(), is_folder })
        };

        let mut entries = Vec::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let request = self.client.list_objects_v2().bucket(&self.bucket).prefix(&prefix);
            let request = request.delimiter("/").set_continuation_token(token);
            let page = request.send().boxed().await.map_err(failed)?;
            entries.extend(page.contents().iter().filter_map(|it| entry(it.key(), false)));
            entries.extend(page.common_prefixes().iter().filter_map(|it| entry(it.prefix(), true)));
            if page.is_truncated != Some(true) {
                return Ok(entries);
            }
            token = page.next_continuation_token;
        }
        Err(io::Error::other(format!("{folder} has too many files")))
    }
}

fn failed<E: std::error::Error + ProvideErrorMetadata + 'static>(error: SdkError<E>) -> io::Error {
    let Some((status, code)) = status_of(&error).zip(error.code()) else {
        return io::Error::other(format!("the request to S3 failed: {}", chain(&error)));
    };
    let kind = if code == "NoSuchKey" { ErrorKind::NotFound } else { ErrorKind::Other };
    let message = error.message().map(|text| format!(": {text}")).unwrap_or_default();
    io::Error::new(kind, format!("S3 answered {status} {code}{message}"))
}
