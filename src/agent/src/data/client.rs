//! A volume's requests to the servers, for threads that may block. Each ends early when its job is
//! no longer wanted.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use reqwest::StatusCode;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{runtime::Handle, time::timeout};
use tokio_util::sync::CancellationToken;

use super::error::DataError;
use crate::{
    context::Context,
    delivery::calls::{Refused, call_with_bytes, encode},
};
use swell_records::{clone::CloneKey, data::VolumeKey};
use swell_snapshots::Objects;
use swell_values::digest::Digest;
use swell_wire::data::DIGESTS_MAX;

/// For how long one request is retried before its job fails.
const RETRY_FOR: Duration = Duration::from_secs(300);

/// The servers, as one volume sees them.
#[derive(Clone)]
pub(crate) struct Client {
    pub context: Arc<Context>,
    pub volume: VolumeKey,
    /// The clone on whose behalf it asks, if any.
    pub clone: Option<CloneKey>,
    pub cancel: CancellationToken,
    pub runtime: Handle,
}

/// The path of a volume's `step` below `/v1/agents`.
pub(super) fn path_of(volume: &VolumeKey, step: &str) -> String {
    let VolumeKey { deployment, id } = volume;
    format!("volumes/{}/{}/{id}/{step}", deployment.pipeline, deployment.environment)
}

/// The path of a clone's `step` below `/v1/agents`.
pub(super) fn path_of_clone(clone: &CloneKey, step: &str) -> String {
    let CloneKey { deployment, id } = clone;
    format!("clones/{}/{}/{id}/{step}", deployment.pipeline, deployment.environment)
}

/// Runs `work` to its end, unless `cancel` comes first. An agent that stops cancels its jobs before
/// its timers go, and a timer that is polled after that panics. So `cancel` is asked first.
pub(super) fn block_on<T>(
    runtime: &Handle,
    cancel: &CancellationToken,
    work: impl Future<Output = T>,
) -> Result<T, DataError> {
    runtime.block_on(async {
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(DataError::other("the job is no longer wanted")),
            ended = work => Ok(ended),
        }
    })
}

impl Client {
    /// Runs `work` to its end, unless the job is abandoned first.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> Result<T, DataError> {
        block_on(&self.runtime, &self.cancel, work)
    }

    /// Sends `body` to `step`, and returns the answer.
    pub fn call<T: DeserializeOwned>(
        &self,
        step: &str,
        body: &impl Serialize,
    ) -> Result<T, DataError> {
        let answer = self.post(step, encode(body))?.map_err(refusal)?;
        // Drop the parser's message, because it may quote a secret.
        rmp_serde::from_slice(&answer)
            .map_err(|_| DataError::other(format!("a server's answer to `{step}` is malformed")))
    }

    fn post(&self, step: &str, body: Bytes) -> Result<Result<Bytes, Refused>, DataError> {
        let path = match &self.clone {
            Some(clone) => path_of_clone(clone, step),
            None => path_of(&self.volume, step),
        };
        let answer = call_with_bytes(&self.context.servers, &path, body);
        self.block_on(async { timeout(RETRY_FOR, answer).await })?.map_err(|_| {
            DataError::other(format!(
                "no server has accepted the request `{step}` for {} minutes; `swell doctor` shows \
                 whether the servers are reachable and have free space",
                RETRY_FOR.as_secs() / 60
            ))
        })
    }
}

fn refusal(refused: Refused) -> DataError {
    DataError::other(format!("the servers refused: {}", refused.detail))
}

impl Objects for Client {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        let mut missing = Vec::new();
        for some in digests.chunks(DIGESTS_MAX) {
            missing.extend(self.call::<Vec<Digest>>("missing", &some)?);
        }
        Ok(missing)
    }

    fn put(&self, _digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        self.post("put", bytes.into())?.map_err(refusal)?;
        Ok(())
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        let wanted =
            if self.clone.is_some() { encode(&(self.volume.id, digest)) } else { encode(&digest) };
        match self.post("get", wanted)? {
            Ok(bytes) => Ok(bytes.into()),
            Err(refused) if refused.status == StatusCode::NOT_FOUND => {
                Err(io::Error::new(io::ErrorKind::NotFound, refused.detail))
            }
            Err(refused) => Err(refusal(refused).into()),
        }
    }
}
