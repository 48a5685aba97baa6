//! Decides which secrets may sign a webhook delivery, and which pipelines the delivery affects.
//! HTTP and signature checks are handled elsewhere.

use serde::Deserialize;
use swell_records::{
    secret::Purpose,
    tables::{ReadTables, Scan, TablesError, key},
    trigger::{FORGES_MAX, Forge, Provider, Trigger, TriggerByRepository},
};
use swell_values::ids::{ForgeName, PipelineName, SecretName};

use super::delivery::Delivery;

/// The endpoint to which a forge sends webhook deliveries.
#[derive(Debug, Clone, Deserialize)]
pub struct Hook {
    pub provider: Provider,
    /// The pipeline whose own hook this is. None for the hook that all forges of the provider
    /// share.
    pub pipeline: Option<PipelineName>,
}

/// The pipelines that a delivery signed with a given secret may affect.
#[derive(Debug, Clone)]
pub enum Reach {
    Forge(ForgeName),
    Pipeline(PipelineName),
}

/// The secrets with which a delivery to `hook` may be signed. A pipeline without its own secret
/// uses its forge's secret.
pub fn secrets_of(
    tables: &impl ReadTables,
    hook: &Hook,
) -> Result<Vec<(Reach, SecretName, Purpose)>, TablesError> {
    let mut forges: Vec<Forge> = tables.scan(&Scan::all(), FORGES_MAX)?;
    if let Some(pipeline) = &hook.pipeline {
        let Some(trigger) = tables.get::<Trigger>(&key(pipeline.as_str()))? else {
            return Ok(Vec::new());
        };
        if let Some(secret) = trigger.settings.hook_secret {
            return Ok(vec![(
                Reach::Pipeline(pipeline.clone()),
                secret,
                Purpose::Webhook { pipeline: pipeline.clone() },
            )]);
        }
        forges.retain(|forge| trigger.forge.as_ref().is_some_and(|(name, _)| *name == forge.name));
    }

    let secret = |forge: Forge| {
        Some((
            hook.pipeline.clone().map_or(Reach::Forge(forge.name), Reach::Pipeline),
            forge.hook_secret?,
            Purpose::Administration,
        ))
    };
    Ok(forges
        .into_iter()
        .filter(|forge| forge.provider == hook.provider)
        .filter_map(secret)
        .collect())
}

/// The pipelines within `reaches` for which `delivery` may bring something new.
pub fn concerned(
    tables: &impl ReadTables,
    reaches: Vec<Reach>,
    delivery: &Delivery,
) -> Result<Vec<PipelineName>, TablesError> {
    let mut reached = Vec::new();
    let mut concerned = Vec::new();
    for reach in reaches {
        match (reach, &delivery.repository) {
            (Reach::Pipeline(name), _) => reached.push(name),
            (Reach::Forge(forge), Some(repository)) => {
                let of_repository = Scan::prefix(key(forge.as_str()).then(repository.as_str()));
                tables.for_each(of_repository, |entry: TriggerByRepository| {
                    reached.push(entry.pipeline)
                })?;
            }
            (Reach::Forge(_), None) => {}
        }
    }

    for name in reached {
        if let Some(trigger) = tables.get::<Trigger>(&key(name.as_str()))?
            && delivery.event.is_news(tables, &trigger)?
        {
            concerned.push(name);
        }
    }
    Ok(concerned)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{
        pipeline::ConsideredRef,
        trigger::{ForgeEvent, PullRequest, PushedRef, TriggerAction, TriggerSettings},
    };
    use swell_values::{ids::BuildId, testing::name};

    use super::*;
    use crate::{
        source::trigger::testing::{at_forge, forge},
        testing::{FILE, World, commit},
    };

    fn secret_names(world: &World, provider: Provider) -> Vec<String> {
        let hook = Hook { provider, pipeline: Some(name("shop")) };
        secrets_of(&world.tables, &hook)
            .unwrap()
            .iter()
            .map(|(_, secret, _)| secret.to_string())
            .collect()
    }

    #[test]
    fn hook_of_a_pipeline_has_the_secret_of_its_forge_only_without_one_of_its_own() {
        let (mut world, _) = World::with_fleet(0, FILE);
        at_forge(&mut world);
        let hub =
            Forge { hook_secret: Some(name("shared")), ..forge(Provider::Github, "https://hub") };
        world.ok(TriggerAction::SetForge(hub.into()));
        assert_eq!(secret_names(&world, Provider::Github), ["shared"]);
        assert!(secret_names(&world, Provider::Gitlab).is_empty());
        let settings =
            TriggerSettings { hook_secret: Some(name("own")), ..TriggerSettings::default() };
        world.ok(TriggerAction::Set { pipeline: name("shop"), settings });
        assert_eq!(secret_names(&world, Provider::Github), ["own"]);
    }

    #[test]
    fn delivery_concerns_the_pipelines_of_its_repository_only_if_it_may_have_news() {
        let (mut world, _) = World::with_fleet(0, FILE);
        at_forge(&mut world);
        let git_ref = "refs/heads/main".to_owned();
        world.put(&ConsideredRef {
            pipeline: name("shop"),
            git_ref,
            commit: commit(1),
            skipped: None,
            before_skips: None,
            deploys_from: BuildId(1),
        });

        let count = |sender: &str, repository: &str, event: ForgeEvent| {
            let delivery = Delivery { repository: Some(repository.to_owned()), event };
            concerned(&world.tables, vec![Reach::Forge(name(sender))], &delivery).unwrap().len()
        };
        let push = |git_ref: &str, to: Option<u8>| {
            ForgeEvent::Push(vec![PushedRef {
                git_ref: git_ref.to_owned(),
                commit: to.map(commit),
                is_deleted: to.is_none(),
            }])
        };

        let pull_request = |is_of_fork| {
            ForgeEvent::PullRequest(PullRequest { number: 1, is_open: true, is_of_fork })
        };
        for (event, expected) in [
            (ForgeEvent::Ping, 1),
            (ForgeEvent::Ignored, 0),
            (pull_request(false), 1),
            (pull_request(true), 0),
            (ForgeEvent::Push(Vec::new()), 1),
            (push("refs/heads/main", Some(1)), 0),
            (push("refs/heads/main", Some(2)), 1),
            (push("refs/heads/main", None), 1),
            (push("refs/heads/new", Some(1)), 1),
            (push("refs/heads/new", None), 0),
            (push("refs/tags/v1", Some(2)), 1),
        ] {
            assert_eq!(count("hub", "team/shop", event.clone()), expected, "{event:?}");
        }

        assert_eq!(
            (
                count("other", "team/shop", ForgeEvent::Ping),
                count("hub", "team/blog", ForgeEvent::Ping)
            ),
            (0, 0)
        );
    }
}
