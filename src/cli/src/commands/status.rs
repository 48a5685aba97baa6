//! `swell status`: what runs where, or one resource; with `--watch`, until it ends.

use serde_json::json;

use super::{
    accessory, built_image, distribution,
    overview::{self, Filter, Overview},
    pipeline::skipped_pushes,
    placements,
    service_history::Histories,
    skipped_deploys,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{
        FollowedResource, Once, ResourceKind, counts, exit_of, follow, other_details,
        rehearsal_details, service_notes, verdict,
    },
    human,
    output::info,
    past_time::PastTime,
    traffic,
};
use swell_api::{
    build::{
        AttemptView,
        cache::CacheView,
        egress::{EgressEntryView, EgressView},
    },
    pipeline::PipelineView,
    rollout::RolloutView,
};
use swell_client::{Answer, api};
use swell_records::{
    build::{Phase, cache::CacheResult},
    rollout::RolloutState,
};
use swell_values::{ids::ReleaseId, units::Millis};

/// `swell status [ID]`
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Build (b42), rollout (r7), release (shop@12) or pipeline [default: an overview]
    pub id: Option<String>,
    /// Show changes until the build or rollout ends
    #[arg(long, short)]
    pub watch: bool,
    /// Stop watching after this time, such as 10m, with exit code 6
    #[arg(long, value_name = "TIME", requires = "watch")]
    pub timeout: Option<Millis>,
    /// Show only the pipelines whose names contain this text
    #[arg(long, value_name = "TEXT", conflicts_with = "id")]
    pub search: Option<String>,
    /// Show what ran where at this time, such as 02:14, '2027-01-01 02:14' or 2h (ago)
    #[arg(long, value_name = "TIME", conflicts_with_all = ["watch", "search"])]
    pub at: Option<PastTime>,
}

/// Runs `swell status`.
pub async fn run(context: &Context, args: StatusArgs) -> Result<Exit> {
    if let Some(at) = args.at {
        return placements::run(context, at, args.id).await;
    }
    let Some(id) = args.id else {
        let filter = args.search.as_deref().map_or(Filter::All, Filter::Search);
        return overview::run(context, filter, args.watch, args.timeout).await;
    };
    let client = context.client()?;

    let Some(kind) = ResourceKind::of(&id) else {
        if args.watch {
            return Err(Failure::usage(format!("`{id}` cannot be watched"))
                .hint("watch a build (b42), a rollout (r7), or the overview"));
        }
        if id.parse::<ReleaseId>().is_ok() {
            return release(context, &id).await;
        }
        let name = accessory::owner(&id);
        let pipeline = client.send(api::get_pipeline(name)).await?;
        let mut overview = Overview::read(&client, Filter::Pipeline(name)).await?;
        let PipelineView { skipped_pushes: skipped, newest_release, failure, .. } = pipeline.view;
        let failing = failure.map(|why| format!("\nfailing: {why}\n")).unwrap_or_default();
        let not_deployed = skipped_deploys::text(&client, newest_release.as_deref()).await;
        let histories = Histories::read(&client, name, &overview.environments()).await;
        overview.json["pipeline"] = pipeline.value;
        overview.json["history"] = json!(histories.json);
        context.output.result(&overview.json, || {
            let figures = histories.text(context);
            let skipped = skipped_pushes(context, &skipped);
            overview.text_with(context, &figures) + &failing + &not_deployed + &skipped
        })?;
        return Ok(Exit::Done);
    };

    let first = kind.fetch(&client, &id).await?;
    if args.watch {
        let followed = follow(context, &client, first, args.timeout, true).await?;
        let result = json!({ "exit": followed.exit.code(), kind.name(): followed.value });
        if context.output.json {
            context.output.json_line("result", result)?;
        } else {
            context.output.print(&followed.resource.result())?;
        }
        return Ok(followed.exit);
    }

    let Answer { view: resource, mut value } = first;
    let more = match &resource {
        FollowedResource::Build(build) => {
            skipped_deploys::text(&client, build.release.as_deref()).await
        }
        FollowedResource::Rollout(_) => {
            let (spread, lines) = distribution::spread(&client, &id).await.unwrap_or_default();
            value["spread"] = spread;
            lines
        }
    };
    context.output.result(&value, || text(context, &resource) + &more)?;
    Ok(Exit::Done)
}

/// A build or rollout as text.
pub fn text(context: &Context, resource: &FollowedResource) -> String {
    let now = context.now_ms();
    let mut out = resource.sentence() + "\n";
    match resource {
        FollowedResource::Build(build) => {
            out += &info([
                (
                    "requested",
                    format!(
                        "{} by {} ({})",
                        human::ago(build.created_at, now),
                        build.by,
                        build.cause
                    ),
                ),
                ("commit", human::commit(&build.commit, build.is_upload())),
                ("artifact", build.artifact.clone().unwrap_or_default()),
                ("unchanged since", build.unchanged_since.clone().unwrap_or_default()),
                ("waiting for", build.waits_for.clone().unwrap_or_default()),
            ]);
            out.extend(build.attempts.iter().map(|attempt| attempt_text(attempt, now)));
        }
        FollowedResource::Rollout(rollout) => out = with_rollout_details(out, rollout, now),
    }

    if exit_of(resource).is_none_or(|exit| exit != Exit::Done) {
        out += &other_details(resource, &mut Once::after(&out)).unwrap_or_default();
    }
    out
}

fn attempt_text(attempt: &AttemptView, now: u64) -> String {
    let mut out = format!(
        "attempt {} on {}: {}\n",
        attempt.number,
        attempt.runner,
        attempt.end.as_ref().map_or_else(|| "running".to_owned(), ToString::to_string)
    );
    for phase in &attempt.phases {
        let took = human::duration(phase.ended_at.unwrap_or(now).saturating_sub(phase.started_at));
        let how = match (phase.skipped, phase.ended_at, phase.exit_code) {
            (true, ..) => "skipped".to_owned(),
            (_, None, _) => format!("running for {took}"),
            (_, Some(_), Some(code)) if code != 0 => {
                format!("exit {code} after {took}")
            }
            _ => took,
        };
        let memory = phase
            .memory_peak_bytes
            .map(|peak| format!(", peak memory {}", human::bytes(peak)))
            .unwrap_or_default();
        out += &format!("  {:9} {how}{memory}\n", phase.phase);
        if phase.phase == Phase::Build {
            out += &built_image::steps_text(&attempt.steps, now);
        }
    }

    if let Some(tests) = &attempt.tests {
        out += &format!(
            "  {:9} {} passed, {} failed, {} skipped\n",
            "tests", tests.passed, tests.failed, tests.skipped
        );
    }

    out += &caches(&attempt.caches);
    for (name, digest) in [("image", &attempt.image), ("sbom", &attempt.sbom)] {
        out.extend(digest.iter().map(|digest| format!("  {name:9} {digest}\n")));
    }

    for (name, text) in
        built_image::image_lines(attempt.built_image.as_ref(), &attempt.service_images)
    {
        out += &format!("  {name:9} {text}\n");
    }

    out += &egress(&attempt.egress);
    if let Some(why) = &attempt.unisolated {
        out += &format!("  NOT ISOLATED: {why}\n");
    }
    out
}

/// Appends the details of `rollout` to the report `out`, without repeating what it already says.
fn with_rollout_details(mut out: String, rollout: &RolloutView, now: u64) -> String {
    let wait_label = match rollout.wait_code.as_deref() {
        Some("rehearsal") => "preparing",
        _ if rollout.state == RolloutState::Blocked => "blocked",
        _ => "waiting for",
    };
    let pause = rollout
        .paused
        .as_ref()
        .map(|pause| human::attribution(&pause.by, pause.why.as_deref()))
        .unwrap_or_default();

    // For a paused rollout, `waits_for` repeats the reason for the pause. Show the reason
    // only once.
    let reason =
        rollout.paused.as_ref().and_then(|pause| pause.why.as_ref()).map(|why| format!(": {why}"));
    let waits_for = rollout.waits_for.as_deref().unwrap_or_default();
    let waits_for =
        reason.and_then(|reason| waits_for.strip_suffix(&reason)).unwrap_or(waits_for).to_owned();
    let warm = traffic::split(rollout).and_then(|split| traffic::warm(split, now));

    out += &info([
        ("requested", format!("{} by {}", human::ago(rollout.created_at, now), rollout.by)),
        ("why", rollout.why.clone().unwrap_or_default()),
        (
            "now",
            rollout
                .health
                .as_ref()
                .map(|now| format!("{}: {}", now.state, now.summary))
                .unwrap_or_default(),
        ),
        ("stable", rollout.stable.clone().unwrap_or_default()),
        (
            "traffic",
            traffic::position(rollout).into_iter().chain(warm).collect::<Vec<_>>().join("; "),
        ),
        ("watch", rollout.watch.as_ref().map(|watch| watch.summary.clone()).unwrap_or_default()),
        ("note", rollout.not_judged.clone().unwrap_or_default()),
        ("paused", pause),
        (wait_label, waits_for),
        ("hint", rollout.hint.clone().unwrap_or_default()),
    ]);
    out.extend(rollout.rehearsal.iter().filter(|it| it.plan.is_some()).map(rehearsal_details));

    for wave in &rollout.waves {
        let at = counts(&wave.counts, wave.targets.count);
        out += &format!("  wave {}/{}  {:8} {at}\n", wave.number, rollout.waves.len(), wave.state);
    }

    let mut once = Once::after(&out);
    out.extend(rollout.verdicts.iter().map(|record| format!("  {}\n", verdict(record, &mut once))));
    out.extend(traffic::arms(rollout).map(traffic::comparison));

    let services = rollout.addresses.iter().flat_map(|addresses| &addresses.services);
    out.extend(services.flat_map(service_notes).map(|line| line + "\n"));
    out
}

/// The hit rate, and a line for each cache.
fn caches(caches: &[CacheView]) -> String {
    if caches.is_empty() {
        return String::new();
    }
    let line = |cache: &CacheView| {
        let restored = cache
            .restored_from
            .as_ref()
            .map(|build| format!(", from {build} in {}", human::duration(cache.restore_ms)));
        let saved =
            cache.uploaded_bytes.map(|bytes| format!(", saved with {} new", human::bytes(bytes)));
        format!(
            "  {:9} {}: {}{}{}\n",
            "",
            cache.path,
            cache.result,
            restored.unwrap_or_default(),
            saved.unwrap_or_default()
        )
    };

    let hits = caches.iter().filter(|cache| cache.result == CacheResult::Hit).count();
    format!(
        "  {:9} {hits} of {} hit\n{}",
        "caches",
        caches.len(),
        caches.iter().map(line).collect::<String>()
    )
}

/// The egress ledger, a line for each entry.
fn egress(ledger: &EgressView) -> String {
    let line = |entry: &EgressEntryView| {
        let port = entry.port.map(|port| format!(":{port}")).unwrap_or_default();
        let bytes = match (entry.sent_bytes, entry.received_bytes) {
            (0, 0) => String::new(),
            (sent, received) => {
                format!(", sent {}, received {}", human::bytes(sent), human::bytes(received))
            }
        };
        format!("{}{port} {} ({}x){bytes}", entry.host, entry.outcome, entry.count)
    };

    let mut lines: Vec<String> = ledger.entries.iter().map(line).collect();
    if ledger.omitted > 0 {
        lines.push(format!("further tries that failed: {}", ledger.omitted));
    }
    if ledger.incomplete {
        lines.push("the traffic of a phase is unknown".to_owned());
    }
    lines.iter().flat_map(|line| ["  network   ", line.as_str(), "\n"]).collect()
}

/// Shows a release.
pub async fn release(context: &Context, id: &str) -> Result<Exit> {
    let client = context.client()?;
    let Answer { view: release, value } = client.send(api::get_release(id)).await?;
    let not_deployed = skipped_deploys::text(&client, Some(id)).await;

    context.output.result(&value, || {
        let commit = human::commit(&release.commit, release.uploaded_by.is_some());
        let mut lines = vec![
            ("release", release.id),
            ("commit", format!("{commit} ({})", release.git_ref)),
            ("uploaded by", release.uploaded_by.unwrap_or_default()),
            ("artifact", release.artifact),
            ("build", release.build),
            (
                "created",
                format!("{} by {}", human::ago(release.created_at, context.now_ms()), release.by),
            ),
        ];
        lines.extend(built_image::image_lines(
            release.built_image.as_ref(),
            &release.service_images,
        ));
        info(lines) + &not_deployed
    })?;
    Ok(Exit::Done)
}
