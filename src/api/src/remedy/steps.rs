//! The sentences of the remedies that have no command line of their own.

use swell_records::{
    remedy::{Repeat, Step, Wait},
    restore::MigrationChoice,
    token::grant::joined_labels,
};

use super::words::{Words, add, read, run, say};

const DAY_MS: u64 = 86_400_000;

/// The words for sending the refused command again.
pub(super) fn repeat(change: &Repeat) -> Words {
    match change {
        Repeat::IfStillWanted => {
            say("check the current state, then repeat the command if it still applies")
        }
        Repeat::Queue => add("deploy when the freeze ends,", "--queue"),
        Repeat::AllowOutage => add("accept the outage", "--allow-outage")
            .and(" (together with `--dry-run`, that lists everything that stops)"),
        Repeat::AllowEmptyData => {
            add("if no target has the data, accept an empty start", "--allow-empty-data")
        }
        Repeat::AllowDataLoss(target) => add(
            &format!(
                "copy the file on {target} from /proc/PID/cwd or /proc/PID/root of the instance, \
                 and then accept its loss"
            ),
            "--allow-data-loss",
        ),
        Repeat::AllowOlder => add("go back on purpose", "--allow-older"),
        Repeat::Migration(MigrationChoice::Skip) => {
            add("if the database shows that the migration ran, deploy", "--migration skip")
        }
        Repeat::Migration(MigrationChoice::Run) => {
            add("if the migration did not run, deploy", "--migration run")
        }
        Repeat::ForceDeploy => add("deploy it anyway", "--force --why TEXT"),
        Repeat::ForceApply => add("pick up other files", "--force"),
        Repeat::ForceServerRemoval => add("go on", "--force")
            .and(", after which the cluster takes no change until they are back"),
        Repeat::ForceSecretRemoval => add("remove it anyway", "--force").and(
            ", after which no further target can start this release, unless `--env` leaves it a \
             general value that it may use",
        ),
        Repeat::WithReason => add("if you mean to, give the reason", "--why TEXT"),
        Repeat::WithoutRelease => {
            say("leave out `--to` to return to the last release that differs")
        }
        Repeat::ReplaceDomain => add("move the name and its users", "--replace"),
        Repeat::ShareDomain => add("if both may get each other's cookies, allow that", "--share"),
        Repeat::WithValidValue => say("correct the value and try again"),
        Repeat::WithAnotherName => say("choose another name"),
        Repeat::WithAnotherHost => say("choose another host"),
        Repeat::WithOneOf(names) => say(format!("name one of these: {}", names.join(", "))),
        Repeat::WithRollbackRelease => add("name a release", "--to RELEASE"),
        Repeat::WithDefiningRelease => {
            add("choose the release that defines it", "--release RELEASE")
        }
        Repeat::WithSource => add("name a target", "--from TARGET"),
        Repeat::WithDestination => add("name another target", "--to TARGET"),
        Repeat::WithInstanceCount => say("choose a number in that range, or undeploy the pipeline"),
        Repeat::WithNewPlan => {
            add("look at the new plan with `swell plan`, and deploy", "--if-plan HASH")
        }
        Repeat::WithNewIdempotencyKey => {
            say("a key is for one request and its retries: choose a new one, such as a UUID")
        }
        Repeat::WithImage => add("upload one", "--image IMAGE"),
        Repeat::WithTeam => add("name one", "--team NAME"),
        Repeat::WithOwnTeam => say("name your team or its service account (TEAM/NAME)"),
        Repeat::WithOwnPipeline => {
            add("for a secret of your own pipeline, name the pipeline", "--pipeline NAME")
        }
        Repeat::WithOwnRepository => say("use a repository of the same team"),
    }
}

/// The words for waiting.
pub(super) fn wait(end: &Wait) -> Words {
    match end {
        Wait::Nothing => say("do nothing: the cluster goes on by itself"),
        Wait::Moment => say("try again in a moment"),
        Wait::For(time) if time.0 > DAY_MS => {
            say(format!("try again in {} days", time.0.div_ceil(DAY_MS)))
        }
        Wait::For(time) => say(format!("try again in {time}")),
        Wait::Rollout(rollout) => say(format!("wait for {rollout}")),
        Wait::Task(task) => say(format!("wait for the task {task}")),
        Wait::Restart => run("wait for its end", "status --watch"),
        Wait::Builds => say("wait for the builds"),
        Wait::Tasks => say("wait until some have ended"),
        Wait::Freeze => say("wait for the end of the freeze"),
        Wait::Lost(target) => say(format!("wait until {target} is lost")),
    }
}

/// The words for a step outside Groundswell.
pub(super) fn outside(step: &Step) -> Words {
    match step {
        Step::AddTarget(environment) => say(format!(
            "start an agent with labels that {environment} selects, or uncordon a target"
        )),
        Step::AddSelectedTarget { environment, select } => say(format!(
            "start an agent in {environment} with {}, or give a target those labels",
            joined_labels(select)
        )),
        Step::StartAgent(target) => say(format!("bring {target} back, or start its agent")),
        Step::ReconnectTargets(environment) => {
            say(format!("connect or remove the targets of {environment} that are away"))
        }
        Step::ReconnectData(service) => {
            say(format!("connect or join again the target that has the data of {service}"))
        }
        Step::JoinAgain(target) => {
            say(format!("join {target} again, or it gets no requests after the next deploy"))
        }
        Step::RepairTarget(target) => say(format!("remove the cause of the failure on {target}")),
        Step::StartGateway => say("start one of the gateways that `swell gateway ls` lists"),
        Step::FindSharedCause => say("look for a shared cause"),
        Step::CheckDependencies => say("check what it depends on, such as a database"),
        Step::RaiseMemoryLimit(service) => say(format!("raise `limits.memory` of {service}")),
        Step::StopAgent(target) => say(format!(
            "stop its agent first; its instances keep running, unless `swell fleet drain {target}` \
             stopped them"
        )),
        Step::StopGateway => say("stop the gateway, or revoke its token"),
        Step::WidenPorts(target) => {
            say(format!("give the agent of {target} a wider range with --ports"))
        }
        Step::ChangeAddress => say("give this agent another address or port range"),
        Step::UseOwnAddress => say("give the agent the --address that it connects from"),
        Step::RenameMachine => say("give this machine another --name"),
        Step::ForgetIdentity => say("remove `identity` from its data directory, and join again"),
        Step::JoinWithCurrentLabels => say("join with its current labels"),
        Step::EditAgentSettings => say("change it in the agent's settings"),
        Step::UpgradeMachines => read("status", "lists those machines; upgrade them first"),
        Step::AddInstance(service) => say(format!("let another target run {service} first")),
        Step::SeparateTargets => say(
            "give each environment its own targets with `--select`, and drain a target before it \
             moves between them",
        ),

        Step::PushFix => say("deploy a fix"),
        Step::PushChange => say("commit the change and push it, so that the cluster builds it"),
        Step::ShrinkRelease => say(swell_pipeline_file::Oversize::HINT),
        Step::PushTo(branches) => say(format!(
            "commit the change, push it to {}, and deploy that build",
            branches.join(" or ")
        )),
        Step::PushNewest => say("push the newest commit again and deploy its release"),
        Step::DeployByHand => say("deploy by hand"),
        Step::PushNewTag => say("push a new tag"),
        Step::RevertCommits => say("undo commits with `git revert`"),
        Step::MergeAndPush => say("fetch, merge or rebase, and push again"),
        Step::DeployDefinition => say("deploy the changed swell.toml first"),
        Step::EditOwner(accessory) => run(
            &format!(
                "an accessory takes its definition and its secrets from {}; change them there, and \
                 then apply it",
                accessory.owner()
            ),
            format!("accessory apply {accessory}"),
        ),
        Step::AddSection(kind) => say(format!("add a section `[{kind}.NAME]` to swell.toml")),
        Step::UsePrivateNetwork(service) => say(format!(
            "write `network = \"private\"` in `[service.{}]`; tasks use their service's network",
            service.as_deref().unwrap_or("NAME")
        )),
        Step::ChooseFreePort => say("choose a port outside the range, or `auto`"),
        Step::WriteCommand => say("write `command` instead of `args`"),
        Step::WriteHttpPort => say("write the port for requests as `ports = { http = NUMBER }`"),
        Step::RenameService => {
            say("give the service another name, since it would not get the data")
        }
        Step::DeclareData => say(
            "deploy the directory of such files as `data` to keep them, or as `disposable` if they \
             may be lost",
        ),
        Step::LimitQuery => {
            say("give each metric in the query the label pipeline=\"${pipeline}\" or \
             release=\"${release}\", and remove any comment")
        }
        Step::StopUsingSecret => say("first deploy a release that does not need it"),

        Step::AskAdministrator => say("ask an administrator"),
        Step::AskOwner => say("ask an owner of the team, or an administrator, for a role"),
        Step::AskOperator => say("ask an administrator or an operator"),
        Step::AskOneOf(names) => say(format!("ask one of these people: {}", names.join(", "))),
        Step::AskForApproval(rollout) => {
            run("ask another person to approve", format!("approve {rollout}"))
        }
        Step::AskToUpload { environment, uploader } => say(format!(
            "ask an administrator to add `--uploader {uploader}` to the protection of {environment}"
        )),
        Step::SignInAgain => say("sign in again"),
        Step::VerifyAddress => say("verify it at the provider, and sign in again"),
        Step::UseSingleSignOn => say("sign out, and then use single sign-on"),

        Step::RemoveDependents => say("remove what needs it first"),
        Step::RemoveSome => say("remove some first"),
        Step::LeaveEmpty => say("leave it empty instead"),
        Step::CorrectClock => say("correct the leader's clock if it is wrong"),
        Step::ReconnectServers => say("bring those servers back or remove them first"),
        Step::RenameServer => say("give this server another --name or --peer-advertise"),
        Step::LeaveLoopback => say(
            "start the one on loopback with a --listen or --peer-listen that other machines reach",
        ),
        Step::UpgradeServers => say("run the same version on all servers"),
        Step::ReportDefect => say("if there should be so many, report it as a defect"),
    }
}
