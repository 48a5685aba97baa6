//! `/v1/discovery/prometheus`: the healthy instances, in the format of Prometheus's HTTP service
//! discovery.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::SocketAddr,
};

use axum::{Json, extract::State};
use roaring::RoaringBitmap;

use crate::{
    app::{App, existing},
    auth::rights::CallerRights,
    input::Params,
    problem::Problem,
};
use swell_api::fleet::services::{DiscoveryFilter, ScrapeGroupView};
use swell_records::{
    fleet::{Environment, Target, lost_of, members, observation::InstanceObserved},
    pipeline::Pipeline,
    release::{Release, release_key},
    rollout::DeploymentByPipeline,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, key},
};
use swell_rules::{
    authorization::access::{Permission, Resource, Visible},
    network::instance_addresses::answering_on,
};
use swell_values::{
    ids::{PortName, ReleaseId},
    subject::Subject,
};

/// Maximum number of target reports that one request reads. It is enough for one pipeline on the
/// largest fleet.
const REPORTS_MAX: u64 = 50_000;

/// Lists the instances that pass their probes, including warm ones, for `http_sd_configs` of
/// Prometheus. If the deployments have more than 50,000 targets in total, the request fails instead
/// of returning an incomplete list.
#[utoipa::path(
    get, path = "/v1/discovery/prometheus", operation_id = "listScrapeTargets", tag = "health",
    params(DiscoveryFilter),
    responses((status = OK, body = Vec<ScrapeGroupView>)),
)]
pub async fn prometheus(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(filter): Params<DiscoveryFilter>,
) -> Result<Json<Vec<ScrapeGroupView>>, Problem> {
    app.read(move |view| {
        if let Some(name) = &filter.pipeline {
            rights.check(view, Permission::Read, &Resource::Pipeline(name.clone()))?;
        }
        groups(view, &rights.visible(view)?, &filter, REPORTS_MAX).map(Json)
    })
    .await
}

fn groups<T: ReadTables>(
    tables: &T,
    visible: &Visible,
    filter: &DiscoveryFilter,
    reports_max: u64,
) -> Result<Vec<ScrapeGroupView>, Problem> {
    let mut releases: BTreeMap<ReleaseId, Option<Release>> = BTreeMap::new();
    let mut groups = Vec::new();
    for (DeploymentByPipeline { pipeline, environment, .. }, targets) in
        chosen(tables, visible, filter, reports_max)?
    {
        for index in targets {
            let Some((target, instances)) = answering_on(tables, &pipeline, &environment, index)?
            else {
                continue;
            };
            for instance in instances {
                let release = match releases.entry(instance.release.clone()) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(unknown) => {
                        unknown.insert(tables.get(&release_key(&instance.release))?)
                    }
                };
                groups.extend(
                    port(&instance, filter.port.as_ref(), release.as_ref())
                        .map(|port| group(&target, &instance, port)),
                );
            }
        }
    }
    Ok(groups)
}

/// The deployments that `filter` selects, each with its targets that are not lost.
fn chosen<T: ReadTables>(
    tables: &T,
    visible: &Visible,
    filter: &DiscoveryFilter,
    reports_max: u64,
) -> Result<Vec<(DeploymentByPipeline, RoaringBitmap)>, Problem> {
    let too_many = || {
        let detail = format!(
            "these deployments are too large for one answer, which covers at most {reports_max} targets"
        );
        Problem::unprocessable(
            detail,
            "add `pipeline` and `environment` to the URL, and give Prometheus one URL for each deployment",
        )
    };

    if let Some(name) = &filter.environment {
        let _: Environment =
            existing(tables, &key(name.as_str()), || Subject::Environment(name.clone()))?;
    }

    let mut scan = Scan::all();
    if let Some(name) = &filter.pipeline {
        let _: Pipeline =
            existing(tables, &key(name.as_str()), || Subject::Pipeline(name.clone()))?;
        scan = Scan::prefix(key(name.as_str()));
    }

    let mut deployments: Vec<DeploymentByPipeline> = tables.scan(&scan, SCAN_RECORDS_MAX)?;
    deployments.retain(|deployment| {
        visible.pipeline(&deployment.pipeline)
            && filter.environment.as_ref().is_none_or(|name| deployment.environment == *name)
    });

    let mut chosen = Vec::new();
    let mut reports = 0;
    for deployment in deployments {
        let members = members(tables, &deployment.environment)?;
        let present = &members - lost_of(tables, &members)?;
        reports += present.len();
        if reports > reports_max {
            return Err(too_many());
        }
        chosen.push((deployment, present));
    }
    Ok(chosen)
}

fn port(
    instance: &InstanceObserved,
    wanted: Option<&PortName>,
    release: Option<&Release>,
) -> Option<u16> {
    let metrics = || instance.ports.keys().find(|name| name.as_str() == "metrics");
    let traffic = || release?.file.service.get(&instance.service)?.traffic_port();
    instance.ports.get(wanted.or_else(metrics).or_else(traffic)?).copied()
}

fn group(Target { info, .. }: &Target, instance: &InstanceObserved, port: u16) -> ScrapeGroupView {
    let labels = [
        ("pipeline", instance.release.pipeline.to_string()),
        ("environment", instance.environment.to_string()),
        ("service", instance.service.to_string()),
        ("release", instance.release.to_string()),
        ("target", info.name.to_string()),
        ("region", info.region.clone()),
        ("zone", info.zone.clone()),
    ];
    let labels = labels.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    ScrapeGroupView { targets: vec![SocketAddr::new(info.address, port).to_string()], labels }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_records::fleet::observation::{InstanceState, Progress, Report};
    use swell_rules::testing::{FILE, World};
    use swell_values::testing::name;

    #[test]
    fn answering_instances_are_listed_with_their_release_up_to_a_bound() {
        let (mut world, file) = World::with_fleet(2, FILE);
        let old = world.deployed(1, &file);
        let new = world.deployed(2, &file);
        let instance = |release: &ReleaseId, state, ports: &[(&str, u16)]| InstanceObserved {
            service: name("web"),
            release: release.clone(),
            environment: name("production"),
            ports: ports.iter().map(|(port, number)| (name(port), *number)).collect(),
            state,
            restarts: 0,
            has_data: false,
            fails_probe: false,
            is_stalled: false,
            warnings: Vec::new(),
        };

        let report = Report {
            pipeline: name("shop"),
            environment: "production".parse().unwrap(),
            release: Some(new.clone()),
            assigned_by: None,
            progress: Progress::Healthy,
            serving: true,
            instances: vec![
                instance(&new, InstanceState::Serving, &[("http", 20_001), ("metrics", 20_002)]),
                instance(&old, InstanceState::Warm, &[("http", 20_000)]),
            ],
            failure: None,
            switch: None,
        };

        world.ok(world.reports(vec![(world.members().min().unwrap(), report)]));
        let listed = |port: Option<&str>| {
            let filter = DiscoveryFilter { port: port.map(name), ..DiscoveryFilter::default() };
            let groups = groups(&world.tables, &Visible::ALL, &filter, 2).unwrap();
            groups
                .iter()
                .map(|group| format!("{} {}", group.labels["release"], group.targets[0]))
                .collect::<Vec<_>>()
        };

        assert_eq!(listed(None), ["shop@2 10.0.0.0:20002", "shop@1 10.0.0.0:20000"]);
        assert_eq!(listed(Some("http")), ["shop@2 10.0.0.0:20001", "shop@1 10.0.0.0:20000"]);
        assert_eq!(listed(Some("metrics")), ["shop@2 10.0.0.0:20002"]);
        assert!(groups(&world.tables, &Visible::ALL, &DiscoveryFilter::default(), 1).is_err());
    }
}
