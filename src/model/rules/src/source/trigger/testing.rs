//! Forges for the tests of this crate and of others.

use futures::future::BoxFuture;
use swell_records::{
    pipeline::{PipelineAction, PipelineEdit, Source},
    trigger::{
        Forge, Provider, TriggerAction,
        status::{PendingStatus, StatusFailure, StatusSender},
    },
};
use swell_values::testing::name;

use crate::testing::World;

/// A sender that accepts every status and discards it.
pub struct AnyStatus;

impl StatusSender for AnyStatus {
    fn send<'s>(
        &'s self,
        _: &'s Forge,
        _: &'s str,
        _: &'s PendingStatus,
    ) -> BoxFuture<'s, Result<(), StatusFailure>> {
        Box::pin(futures::future::ok(()))
    }
}

/// The forge `hub`, which gets commit statuses.
pub fn forge(provider: Provider, url: &str) -> Forge {
    let (owner, ssh_host, api_url, hook_secret) = Default::default();
    Forge {
        name: name("hub"),
        provider,
        url: url.into(),
        owner,
        ssh_host,
        api_url,
        hook_secret,
        token_secret: Some(name("token")),
    }
}

/// Moves the pipeline `shop` to the forge `hub`.
pub fn at_forge(world: &mut World) {
    world.ok(TriggerAction::SetForge(forge(Provider::Github, "https://hub").into()));
    let edit = PipelineEdit {
        source: Some(Source::Remote("git@hub:Team/shop.git".into())),
        ..PipelineEdit::default()
    };
    world.ok(PipelineAction::Edit { name: name("shop"), edit });
}
