//! A simulated runner that executes nothing. Its session, its reports of every phase and its
//! uploads are those of a real runner.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Result, bail, ensure};
use futures::{StreamExt as _, stream::FuturesUnordered};
use hyper::Method;
use swell_artifacts::{
    manifest::{Manifest, Origin},
    pack::{PackOptions, pack},
};
use swell_loadgen::api::Api;
use swell_records::{
    build::{Phase, PhaseRecord},
    release::StoredArtifact,
};
use swell_values::{digest::Digest, units::ByteSize};
use swell_wire::build::{assignment::Assignment, report::AttemptReport};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::process::folder;

/// Duration of each phase.
const PHASE: Duration = Duration::from_millis(200);

const PIPELINE_FILE: &str = "[build]\nrun = \"true\"\n[package]\nrun = \"true\"\n";

/// Handles assigned builds until something fails. For each successful build, records in `built`
/// when the assignment arrived.
pub async fn run(api: Api, built: &watch::Sender<BTreeMap<String, Instant>>) -> Result<()> {
    let (assigned, mut assignments) = tokio::sync::mpsc::channel(1024);
    let mut session = std::pin::pin!(swell_loadgen::runner::run(&api, assigned));
    let mut attempts = FuturesUnordered::new();
    loop {
        tokio::select! {
            ended = &mut session => bail!("its session ended: {ended:?}"),
            Some(assignment) = assignments.recv() => attempts.push(attempt(&api, assignment)),
            Some(ended) = attempts.next() => {
                let ended: (String, Instant) = ended?;
                built.send_modify(|built| built.extend([ended]));
            }
        }
    }
}

async fn attempt(
    api: &Api,
    Assignment { build, attempt, .. }: Assignment,
) -> Result<(String, Instant)> {
    let began = Instant::now();
    let id = build.id;
    let at = build.created_at;
    let mut connection = api.connect().await?;
    let mut post = async |path: &str, body: Vec<u8>| {
        let (status, answer) = connection
            .send(Method::POST, &format!("/v1/attempts/{id}/{attempt}/{path}"), body.into())
            .await?;
        ensure!(
            status.is_success(),
            "{path} of {id} was refused with {status}: {}",
            String::from_utf8_lossy(&answer)
        );
        Ok(())
    };

    post("reports", rmp_serde::to_vec_named(&AttemptReport::Acknowledged { unisolated: None })?)
        .await?;
    for phase in Phase::ALL {
        let begun = PhaseRecord {
            phase,
            started_at: at,
            ended_at: None,
            skipped: false,
            exit_code: None,
            memory_peak: None,
            cpu_time: None,
        };
        let ended = PhaseRecord { ended_at: Some(at), exit_code: Some(0), ..begun };
        post("reports", rmp_serde::to_vec_named(&AttemptReport::Phase(begun))?).await?;
        sleep(PHASE).await;
        post("reports", rmp_serde::to_vec_named(&AttemptReport::Phase(ended))?).await?;
    }

    let out = folder()?;
    let mut archive = Vec::new();
    fs::write(out.path().join("build"), id.to_string())?;
    let packed = pack(out.path(), &mut archive, PackOptions { mtime_secs: 0 })?;
    let digest = packed.digest;
    let size = ByteSize(packed.size);
    let unpacked_size = ByteSize(packed.unpacked_size);
    let pipeline = build.pipeline;
    let commit = build.commit.as_str().to_owned();

    let origin = Origin {
        pipeline,
        build: Some(id),
        commit,
        git_ref: None,
        created_at: at,
        host_fingerprint: None,
    };

    let manifest = Manifest::new(packed, origin).to_bytes();
    let artifact = StoredArtifact {
        digest,
        size,
        unpacked_size,
        manifest: Digest::of(&manifest),
        lost_manifest: None,
        provenance: None,
    };

    post(&format!("uploads/artifact/{digest}"), archive).await?;
    post(&format!("uploads/manifest/{}", artifact.manifest), manifest).await?;
    post(
        "reports",
        rmp_serde::to_vec_named(&AttemptReport::Succeeded {
            artifact,
            file: PIPELINE_FILE.to_owned(),
            log: None,
        })?,
    )
    .await?;
    Ok((id.to_string(), began))
}
