//! Stops the launch of a project that is not fit for production, unless the user accepts that.

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
};
use swell_init::{Hazard, HazardKind};

/// The hazards that the user accepts.
#[derive(Debug, clap::Args)]
pub struct HazardArgs {
    /// Go ahead even if a service runs in a debug mode, or with a server for development
    #[arg(long)]
    allow_debug: bool,
    /// Go ahead even if a database runs without fsync, so that a crash can corrupt it
    #[arg(long)]
    allow_no_fsync: bool,
    /// Go ahead even if `swell init` has left out a service of the project
    #[arg(long)]
    allow_left_out: bool,
}

impl HazardArgs {
    /// Whether the user accepts hazards of `kind`.
    pub fn allows(&self, kind: HazardKind) -> bool {
        match kind {
            HazardKind::Debug => self.allow_debug,
            HazardKind::NoFsync => self.allow_no_fsync,
            HazardKind::LeftOut => self.allow_left_out,
        }
    }

    /// Fails if one of `hazards` is not accepted, and otherwise warns of them. They must be ordered
    /// by kind.
    pub fn check(&self, context: &Context, hazards: &[Hazard], environment: &str) -> Result<()> {
        let (accepted, refused): (Vec<_>, Vec<_>) =
            hazards.iter().partition(|it| self.allows(it.kind));
        if refused.is_empty() {
            accepted.into_iter().for_each(|hazard| context.output.warn(sentence(hazard)));
            return Ok(());
        }

        let mut detail =
            format!("nothing was pushed, because the project is not fit for {environment}:");
        let mut flags = Vec::new();
        for of_kind in refused.chunk_by(|a, b| a.kind == b.kind) {
            detail.extend(of_kind.iter().map(|hazard| format!("\n  {}", sentence(hazard))));
            detail += &format!("\n    {}", advice(of_kind[0].kind));
            flags.push(of_kind[0].kind.flag());
        }
        let hint = format!("change that and run this again, or accept it with {}", flags.join(" "));
        let field = |Hazard { kind, service, detail }: &Hazard| json!({ "service": service, "detail": detail, "flag": kind.flag() });
        Err(Failure::new(Exit::Usage, "hazards", detail)
            .hint(hint)
            .with_field("hazards", refused.into_iter().map(field).collect()))
    }
}

fn sentence(Hazard { kind, service, detail }: &Hazard) -> String {
    match kind {
        HazardKind::Debug => format!("{service} runs as for development: {detail}"),
        HazardKind::NoFsync => format!("{service} does not write safely to its disk: {detail}"),
        HazardKind::LeftOut => format!("{service} was left out: {detail}"),
    }
}

fn advice(kind: HazardKind) -> &'static str {
    match kind {
        HazardKind::Debug => {
            "That can show secrets to any visitor. Use the settings for production."
        }
        HazardKind::NoFsync => {
            "A crash of the machine can then destroy the data. Remove the setting."
        }
        HazardKind::LeftOut => {
            "If the project runs without it, delete its comment in swell.toml. If not, add it."
        }
    }
}
