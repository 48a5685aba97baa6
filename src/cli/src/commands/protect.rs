//! `swell env protect` and `swell env window`: the requirements that an environment places on
//! releases, and its freeze windows.

use crate::{context::Context, human};
use swell_api::{
    access::protection::{AddWindow, ProtectionView, WeakeningQuery},
    fleet::EnvironmentView,
};
use swell_client::{Request, api};
use swell_values::units::Millis;

/// The flag of every command that may weaken a protection.
#[derive(Debug, clap::Args)]
pub struct WeakeningArgs {
    /// Reason, recorded in the event log; required if the change weakens a protection
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

impl WeakeningArgs {
    pub(super) fn query(&self) -> WeakeningQuery {
        WeakeningQuery { why: self.why.clone() }
    }
}

/// Arguments of `swell env protect`.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("demands").required(true).multiple(true)))]
pub struct ProtectArgs {
    /// Name of the environment
    pub name: String,
    /// Accept only releases built from this branch; a trailing * matches any suffix; can be
    /// repeated
    #[arg(long = "branch", group = "demands", value_name = "BRANCH")]
    pub branches: Vec<String>,
    /// Accept only releases that were first healthy in this other environment
    #[arg(long, group = "demands", value_name = "ENVIRONMENT")]
    pub from: Option<String>,
    /// Minimum time for which a release must have been healthy in the --from environment [default:
    /// 0s]
    #[arg(long, requires = "from", value_name = "TIME")]
    pub healthy_for: Option<Millis>,
    /// Number of people who must approve each rollout [default: 1 with --approver, else 0]
    #[arg(long, group = "demands", value_name = "COUNT")]
    pub approvals: Option<u32>,
    /// A person who may approve, by the name of their token; can be repeated [default: every
    /// developer]
    #[arg(long = "approver", group = "demands", value_name = "NAME")]
    pub approvers: Vec<String>,
    /// A developer who, like admins, may use `swell run`, set flags and undeploy in this
    /// environment; can be repeated
    #[arg(long = "operator", group = "demands", value_name = "NAME")]
    pub operators: Vec<String>,
    /// A person or service account whose uploaded artifacts may enter; can be repeated [default:
    /// nobody]
    #[arg(long = "uploader", group = "demands", value_name = "NAME")]
    pub uploaders: Vec<String>,
    /// Accept only releases whose services all have `network = "private"`
    #[arg(long, group = "demands")]
    pub private_networks: bool,
    #[command(flatten)]
    pub reason: WeakeningArgs,
}

impl ProtectArgs {
    /// The body of the request.
    pub(super) fn request(&self) -> ProtectionView {
        ProtectionView {
            branches: self.branches.iter().cloned().collect(),
            from: self.from.clone(),
            healthy_for_ms: self.healthy_for.unwrap_or_default().0,
            approvals: self.approvals.unwrap_or((!self.approvers.is_empty()).into()),
            approvers: self.approvers.iter().cloned().collect(),
            private_networks: self.private_networks,
            uploaders: self.uploaders.iter().cloned().collect(),
            operators: self.operators.iter().cloned().collect(),
        }
    }
}

/// Subcommands of `swell env window`.
#[derive(Debug, clap::Subcommand)]
pub enum WindowCommand {
    /// Adds a freeze window, in which no deploy starts; rollbacks stay possible
    Add {
        /// Name of the environment
        environment: String,
        /// Name of the window, such as weekend
        name: String,
        /// Start of the window: a local time such as 2027-12-24T12:00, or a cron expression such as
        /// "0 18 * * FRI"
        #[arg(long, value_name = "WHEN")]
        from: String,
        /// End of the window, in the same form as --from
        #[arg(long, value_name = "WHEN")]
        until: String,
        /// Time zone of --from and --until, such as Europe/Berlin
        #[arg(long, value_name = "ZONE", default_value = "UTC")]
        time_zone: String,
        #[command(flatten)]
        reason: WeakeningArgs,
    },
    /// Removes a freeze window
    Rm {
        /// Name of the environment
        environment: String,
        /// Name of the window
        name: String,
        #[command(flatten)]
        reason: WeakeningArgs,
    },
}

/// The request that carries out `command`.
pub(super) fn window_request(command: WindowCommand) -> Request<EnvironmentView> {
    match command {
        WindowCommand::Add { environment, name, from, until, time_zone, reason } => {
            let window = AddWindow { name, from, until, time_zone: Some(time_zone) };
            api::add_freeze_window(&environment, &window, &reason.query())
        }
        WindowCommand::Rm { environment, name, reason } => {
            api::remove_freeze_window(&environment, &name, &reason.query())
        }
    }
}

/// The lines of `swell env show` about the protection and the windows.
pub(super) fn lines(
    context: &Context,
    environment: &EnvironmentView,
) -> Vec<(&'static str, String)> {
    let list = |names: &std::collections::BTreeSet<String>| {
        names.iter().cloned().collect::<Vec<_>>().join(", ")
    };
    let mut lines = Vec::new();
    if let Some(protection) = &environment.protection {
        let approvers = if protection.approvers.is_empty() {
            "any developer".to_owned()
        } else {
            list(&protection.approvers)
        };
        let time = if protection.healthy_for_ms > 0 {
            format!(" for {}", human::setting(protection.healthy_for_ms))
        } else {
            String::new()
        };

        lines.extend([
            ("branches", list(&protection.branches)),
            (
                "promotion",
                protection
                    .from
                    .as_ref()
                    .map(|from| format!("healthy in {from}{time}"))
                    .unwrap_or_default(),
            ),
            (
                "approvals",
                if protection.approvals > 0 {
                    format!("{}, by {approvers}", protection.approvals)
                } else {
                    String::new()
                },
            ),
            (
                "operators",
                ["admins, each team's operators".to_owned()]
                    .into_iter()
                    .chain(protection.operators.iter().cloned())
                    .collect::<Vec<_>>()
                    .join(", "),
            ),
            ("uploaders", list(&protection.uploaders)),
        ]);
        if protection.private_networks {
            lines.push(("networks", "private only".to_owned()));
        }
    }
    lines.push(("shares with", environment.shares_with.join(", ")));

    lines.extend(environment.freeze_windows.iter().map(|window| {
        let (state, at) = if window.active {
            ("frozen until", window.ends_at)
        } else {
            ("next at", window.begins_at)
        };
        let terms =
            format!("from \"{}\" until \"{}\" in {}", window.from, window.until, window.time_zone);
        (
            "window",
            format!(
                "{}: {terms}; {state} {} in your time zone",
                window.name,
                human::date_time(at, &context.zone)
            ),
        )
    }));
    lines.extend(environment.warnings.iter().map(|warning| ("warning", warning.clone())));
    lines
}
