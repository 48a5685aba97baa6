//! Builds the views of environments and deployments.

use roaring::RoaringBitmap;
use swell_api::{
    access::protection::ProtectionView,
    fleet::{
        DeploymentView, EnvironmentView, FreezeView, PastView, QuarantinedView, targets::TargetSet,
    },
    open::Open,
    traffic::{RecentTrafficView, SplitView, judgment::Compared, watch::FlagWarningView},
};
use swell_records::{
    domain::{Domain, Maintenance},
    fleet::{Environment, connected, members},
    rollout::{Deployment, PastRollout, Quarantined, default_goal},
    tables::{ReadTables, TablesError},
};
use swell_rules::{control_plane::detachment::Comparison, rollout::outdated_targets};
use swell_wire::routing::traffic::RecentTotals;

use crate::{
    data::safety_view,
    detachment::detachment_view,
    health::{health_view, restart_view},
    targets::target_set,
    watch::watch_view,
};

/// The environment with the names of at most `named_max` targets.
pub fn environment_view<T: ReadTables>(
    tables: &T,
    environment: Environment,
    named_max: usize,
) -> Result<EnvironmentView, TablesError> {
    let members = match environment.target_count.min(named_max as u64) {
        0 => TargetSet { count: environment.target_count, names: Vec::new() },
        _ => target_set(tables, &members(tables, &environment.name)?, named_max)?,
    };
    Ok(EnvironmentView {
        members,
        warnings: sharing_warnings(tables, &environment)?,
        shares_with: environment.policy.shares_with.keys().map(ToString::to_string).collect(),
        name: environment.name.to_string(),
        protection: ProtectionView::of(environment.policy.protection),
        freeze_windows: environment.policy.freeze_windows.into_iter().map(Into::into).collect(),
        selector: environment.selector,
        frozen: environment.frozen.map(|f| FreezeView {
            why: f.why,
            by: f.by.to_string(),
            at: f.at.0,
        }),
        min_bake_ms: environment.policy.min_bake.map(|bake| bake.0),
        max_first_wave: environment.policy.max_first_wave.map(|most| most.to_string()),
        pause_inconclusive: environment.policy.pause_inconclusive,
        forbid_recording: environment.policy.forbid_recording,
        created_at: environment.created_at.0,
        revision: environment.revision,
    })
}

/// A sentence for each environment that shares targets with `environment` without a permission.
pub(crate) fn sharing_warnings<T: ReadTables>(
    tables: &T,
    environment: &Environment,
) -> Result<Vec<String>, TablesError> {
    let name = &environment.name;
    let warning = |other| {
        format!(
            "code in {other} runs on targets of the protected environment {name}; separate them, \
             or confirm it with `swell env edit {name} --share-with {other}`"
        )
    };
    Ok(swell_rules::authorization::shared_targets::unconfirmed(tables, environment)?
        .into_iter()
        .map(warning)
        .collect())
}

/// The view of one deployment. `connected` is the set of all targets whose agents are
/// connected.
pub fn deployment_view<T: ReadTables>(
    tables: &T,
    deployment: Deployment,
    connected: &RoaringBitmap,
    recent: &RecentTotals,
) -> Result<DeploymentView, TablesError> {
    let past = |past: PastRollout| PastView {
        release: past.release.to_string(),
        rollout: past.rollout.to_string(),
        end: Open::Known(past.end),
        at: past.at.0,
    };
    let quarantined = |kept: Quarantined| QuarantinedView {
        release: kept.release.to_string(),
        rollout: kept.rollout.to_string(),
        why: swell_api::reason::rollback(&kept.reason, &Compared::with_new(&kept.release)),
        at: kept.at.0,
    };
    let domains = Domain::leading_to(tables, &deployment.id())?;
    let health = health_view(tables, &deployment, connected)?;
    let comparison = Comparison::of(tables, &deployment)?;
    let detached = comparison.map(|comparison| detachment_view(&comparison, health.hint.clone()));

    Ok(DeploymentView {
        health,
        traffic: RecentTrafficView::of(&deployment, recent),
        split: SplitView::present(&deployment),
        watch: watch_view(&deployment),
        flag_warning: FlagWarningView::of(&deployment),
        detached,
        data: safety_view(tables, &deployment.id())?,
        restart: deployment
            .restart
            .as_ref()
            .map(|restart| restart_view(tables, restart))
            .transpose()?,
        maintenance: Maintenance::of(tables, &deployment.id())?.map(Into::into),
        kept_domains: domains.iter().filter(|domain| domain.is_kept()).count(),
        hold: deployment.hold.as_ref().map(Into::into),
        outdated_targets: outdated_targets(tables, &deployment)?.len(),
        outdated_setting: (!deployment.outdated.is_empty())
            .then(|| deployment.outdated.setting.name().to_owned()),
        queued_secrets: deployment
            .rotation
            .iter()
            .flat_map(|rotation| &rotation.secrets)
            .map(ToString::to_string)
            .collect(),
        former: default_goal(tables, &deployment)?.map(|release| release.to_string()),
        environment: deployment.environment.to_string(),
        pipeline: deployment.pipeline.to_string(),
        stable: deployment.stable.map(|release| release.to_string()),
        rollout: deployment.rollout.map(|id| id.to_string()),
        next: deployment.rollback.or(deployment.next).map(|id| id.to_string()),
        history: deployment.history.into_iter().map(past).collect(),
        quarantined: deployment.quarantined.into_iter().map(quarantined).collect(),
    })
}

/// The deployments with their health.
pub fn deployment_views<T: ReadTables>(
    tables: &T,
    deployments: Vec<Deployment>,
    recent: &RecentTotals,
) -> Result<Vec<DeploymentView>, TablesError> {
    let connected = connected(tables)?;
    deployments
        .into_iter()
        .map(|deployment| deployment_view(tables, deployment, &connected, recent))
        .collect()
}
