//! Chooses the targets of services that set `select` or `instances`. Every target of an environment
//! gets every release, but runs only the services for which it is selected.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;

use crate::{
    digest::Digest,
    fleet::{
        Target, TargetByName, connected_of, cordoned_of, lost_of, members, selector::selected,
    },
    ids::{ServiceName, TargetName},
    pipeline_file::Service,
    release::{Release, release_key},
    rollout::{Deployment, RolloutHead, chosen::ChosenTargets},
    tables::{ReadTables, TablesError, key},
};

/// The targets that the services of `deployment` should run on now. A target stays chosen until it
/// is lost or leaves the environment. A lost target stays chosen until another target can replace
/// it.
///
/// # Errors
/// When state cannot be read.
pub fn choose<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<ChosenTargets>, TablesError> {
    let at_work: Option<RolloutHead> =
        deployment.rollout.map(|id| tables.get(&key(id.0))).transpose()?.flatten();
    let retained = deployment.retained.iter().filter_map(|(release, _)| release.as_ref());
    let of_rollout = at_work
        .iter()
        .flat_map(|head| head.before_releases.iter().flatten().chain([&head.release]));
    let mut all: Vec<ChosenTargets> = Vec::new();
    for id in BTreeSet::from_iter(deployment.stable.iter().chain(retained).chain(of_rollout)) {
        for (service, settings) in tables
            .get::<Release>(&release_key(id))?
            .into_iter()
            .flat_map(|release| release.file.service)
        {
            let Some(instances) = settings
                .instances
                .filter(|_| !all.iter().any(|chosen| chosen.is_for(&service, &settings)))
            else {
                continue;
            };
            let targets = choose_for(tables, deployment, &service, &settings)?;
            all.push(ChosenTargets { service, select: settings.select, instances, targets });
        }
    }
    Ok(all)
}

/// The members of the deployment's environment that run the service, or would if it were deployed
/// now.
pub(crate) fn targets_of<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: &ServiceName,
    service: &Service,
) -> Result<RoaringBitmap, TablesError> {
    match service.instances {
        Some(_) => numbers(tables, &choose_for(tables, deployment, name, service)?),
        None => eligible(tables, deployment, service),
    }
}

fn eligible<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &Service,
) -> Result<RoaringBitmap, TablesError> {
    let members = members(tables, &deployment.environment)?;
    Ok(if service.select.is_empty() {
        members
    } else {
        members & selected(tables, &service.select)?
    })
}

fn choose_for<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: &ServiceName,
    service: &Service,
) -> Result<BTreeSet<TargetName>, TablesError> {
    let eligible = eligible(tables, deployment, service)?;
    let of_service = || deployment.chosen.iter().filter(|chosen| chosen.service == *name);
    let before: Vec<&ChosenTargets> = match of_service().find(|chosen| chosen.is_for(name, service))
    {
        Some(same) => vec![same],
        None => of_service().collect(),
    };
    let before =
        numbers(tables, before.into_iter().flat_map(|chosen| &chosen.targets))? & &eligible;
    let fit = connected_of(tables, &eligible)? - cordoned_of(tables, &eligible)?;
    let mut order: Vec<u32> = (&before - lost_of(tables, &before)?).into_iter().collect();
    // Each service starts at its own offset in the list, so that the single workers of all
    // pipelines do not end up on the same target.
    let seed = Digest::of(format!("{} {name}", deployment.pipeline).as_bytes()).0;
    let mut others: Vec<u32> = (&fit - &before).into_iter().collect();
    let turn =
        usize::from(u16::from_le_bytes([seed[0], seed[1]])).checked_rem(others.len()).unwrap_or(0);
    others.rotate_left(turn);
    order.extend(others.into_iter().chain(&before).chain(&eligible));
    let (mut taken, mut names) = (RoaringBitmap::new(), BTreeSet::new());
    for index in order
        .into_iter()
        .filter(|index| taken.insert(*index))
        .take(service.instances.unwrap_or(0) as usize)
    {
        names.extend(tables.get::<Target>(&key(index))?.map(|target| target.info.name));
    }
    Ok(names)
}

fn numbers<'n, T: ReadTables>(
    tables: &T,
    names: impl IntoIterator<Item = &'n TargetName>,
) -> Result<RoaringBitmap, TablesError> {
    let number = |name: &TargetName| {
        Ok(tables.get::<TargetByName>(&key(name.as_str()))?.map(|named| named.index))
    };
    names.into_iter().filter_map(|name| number(name).transpose()).collect()
}
