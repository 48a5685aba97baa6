//! The sentences and command lines of the remedies that are commands.

use swell_records::{
    placement::MovedData,
    remedy::{Listing, Look, Manage, Remedy},
    restore::{Consent, MigrationChoice},
    task::Decision,
};
use swell_values::{ids::DeploymentId, subject::Subject};

use super::{
    steps,
    words::{Words, read, run},
};

/// The words of any remedy.
pub(super) fn words(remedy: &Remedy) -> Words {
    match remedy {
        Remedy::Deploy { deployment, release, consent } => {
            let release = option("--release", release.as_ref());
            run("deploy", format!("deploy {}{release}{}", at(deployment), options_of(consent)))
        }
        Remedy::DeployUnrehearsed { deployment, release } => run(
            "if the rehearsal is mistaken, deploy without it",
            format!("deploy {} --release {release} --skip-rehearsal --why TEXT", at(deployment)),
        ),
        Remedy::DeployFrom { deployment, from } => run(
            &format!("deploy the stable release of {from}"),
            format!("deploy {} --from {from}", at(deployment)),
        ),
        Remedy::RollBack { deployment, to } => {
            run("roll back", format!("rollback {}{}", at(deployment), option("--to", to.as_ref())))
        }
        Remedy::ApplyAccessory { accessory, release, force, consent } => {
            let DeploymentId { pipeline, environment } = accessory;
            let release = option("--release", release.as_ref().map(|release| release.number));
            let options = format!("{release}{}{}", flag("--force", *force), options_of(consent));
            let purpose = if consent.allows_empty_data {
                "start the accessory, even if it finds no data,"
            } else {
                "start the accessory"
            };
            run(purpose, format!("accessory apply {pipeline} --env {environment}{options}"))
        }
        Remedy::Undeploy(DeploymentId { pipeline, environment }) => {
            run(&format!("stop {pipeline}"), format!("undeploy {pipeline} --env {environment}"))
        }
        Remedy::Scale { deployment, service, instances } => {
            run("scale the service", format!("scale {} {service}={instances}", at(deployment)))
        }
        Remedy::MoveData { deployment, service, from, to, data } => {
            let to = to.as_ref().map_or("TARGET", |to| to.as_str());
            let named = (!deployment.pipeline.is_accessory()).then_some(service);
            let options = option("--service", named) + &option("--from", from.as_ref());
            let instance = format!("{}{options}", at(deployment));
            match data {
                MovedData::Copied => run(
                    &format!("if {to} has the current data of {service}, say so"),
                    format!("data confirm {instance} --on {to}"),
                ),
                MovedData::Empty => run(
                    &format!("if that data is lost, start {service} without it"),
                    format!("data reset {instance} --to {to}"),
                ),
            }
        }
        Remedy::Abort(rollout) => run("stop the rollout", format!("abort {rollout}")),
        Remedy::Resume(rollout) => run("continue", format!("resume {rollout}")),
        Remedy::Promote { rollout, force: false } => {
            run("accept this step", format!("promote {rollout}"))
        }
        Remedy::Promote { rollout, force: true } => {
            run("continue anyway", format!("promote {rollout} --force --why TEXT"))
        }
        Remedy::SkipBakes(rollout) => run(
            "if the new release is the fix, give it all users",
            format!("promote {rollout} --all --why TEXT"),
        ),
        Remedy::SkipRehearsal(rollout) => {
            run("skip the rehearsal", format!("promote {rollout} --why TEXT"))
        }
        Remedy::AcceptPlan(rollout) => run("accept the plan", format!("promote {rollout}")),
        Remedy::EndMaintenance(deployment) => {
            run("let users in again", format!("maintenance off {}", at(deployment)))
        }
        Remedy::UndoFlag { deployment: DeploymentId { pipeline, environment }, flag } => {
            run("undo the change", format!("flag undo {pipeline} {flag} -e {environment}"))
        }
        Remedy::Approve(rollout) => run("approve the rollout", format!("approve {rollout}")),
        Remedy::OverrideFreeze(rollout) => {
            run("deploy despite the freeze", format!("override-freeze {rollout} --why TEXT"))
        }
        Remedy::ClearQuarantine { environment, release } => {
            run("allow the release again", format!("env unquarantine {environment} {release}"))
        }
        Remedy::Unfreeze(environment) => {
            run("end the freeze", format!("env unfreeze {environment}"))
        }
        Remedy::LiftHold(deployment) => {
            run("resume automatic deploys", format!("hold lift {}", at(deployment)))
        }
        Remedy::Cordon(target) => {
            run("cordon the target", format!("fleet cordon {target} --why TEXT"))
        }
        Remedy::Uncordon(target) => run("use the target again", format!("fleet uncordon {target}")),
        Remedy::Admit(target) => run("let the target join again", format!("fleet admit {target}")),
        Remedy::Drain { target, allow_outage } => run(
            "stop the target's instances",
            format!("fleet drain {target}{}", flag("--allow-outage", *allow_outage)),
        ),
        Remedy::Label { target, labels } => {
            let pairs: Vec<_> =
                labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let pairs = if pairs.is_empty() { "NAME=VALUE".into() } else { pairs.join(" ") };
            run("give the target the selected labels", format!("fleet label {target} {pairs}"))
        }
        Remedy::RemoveTarget(target) => {
            run(&format!("if {target} is gone for good, remove it"), format!("fleet rm {target}"))
        }
        Remedy::CancelTask(task) => run("stop the task", format!("task cancel {task}")),
        Remedy::ResolveTask { task, decision } => {
            let (purpose, decision) = match decision {
                None => ("check what the task did, and say so", "DECISION"),
                Some(Decision::Succeeded) => ("if the task did its work, say so", "succeeded"),
                Some(Decision::Failed) => ("if the task did not do its work, say so", "failed"),
                Some(Decision::Retry) => ("if the task may run twice, run it again", "retry"),
            };
            run(purpose, format!("task resolve {task} {decision} --why TEXT"))
        }
        Remedy::ResumeAccess => run("an administrator resumes access", "cluster resume-access"),
        Remedy::Data(remedy) => super::data::words(remedy),
        Remedy::Manage(command) => manage(command),
        Remedy::Look(subject) => look(subject),
        Remedy::Repeat(change) => steps::repeat(change),
        Remedy::Wait(end) => steps::wait(end),
        Remedy::Step(step) => steps::outside(step),
    }
}

fn manage(command: &Manage) -> Words {
    match command {
        Manage::CreatePipeline => run("register one", "pipeline create NAME --repo REPO"),
        Manage::RemovePipeline(name) => run("remove the pipeline", format!("pipeline rm {name}")),
        Manage::ChangeSource(name) => {
            run("give it another source", format!("pipeline edit {name} --repo REPO"))
        }
        Manage::SetLogin => run(
            "remove them, and give the pipeline a login",
            "pipeline edit NAME --login URL --login-secret SECRET",
        ),
        Manage::CreateRepository => run("make one", "repo create NAME"),
        Manage::Unprotect { repository, pattern } => run(
            "an administrator ends the protection",
            format!("repo unprotect {repository} '{pattern}'"),
        ),
        Manage::CreateEnvironment => run("make one", "env create NAME"),
        Manage::ShareTargets { protected, other } => run(
            "allow the sharing",
            format!("env edit {protected} --share-with {other} --why TEXT"),
        ),
        Manage::RemoveWindow { environment, window } => run(
            "an administrator removes the window",
            format!("env window rm {environment} {window} --why TEXT"),
        ),
        Manage::DeploySomeRelease(pipeline) => {
            run("deploy the older one", format!("deploy {pipeline} --release RELEASE"))
        }
        Manage::AbortFirstDeploy => {
            run("stop a first deploy that is still running", "abort ROLLOUT")
        }
        Manage::DrainSomeTarget => run("move an instance without `data`", "fleet drain TARGET"),
        Manage::UncordonSomeTarget => run("use a cordoned target again", "fleet uncordon TARGET"),
        Manage::RemoveAbsentTarget => {
            run("remove the absent target", "fleet rm TARGET").and(", and then use `swell scale`")
        }
        Manage::RebuildCommit(release) => run(
            "build its commit again",
            format!("build {} --commit COMMIT --again", release.pipeline.owner()),
        ),
        Manage::RebuildRef { pipeline, git_ref } => {
            run("build it again", format!("build {pipeline} --ref {git_ref} --again"))
                .and(", and deploy that build")
        }
        Manage::CancelSomeBuild => run("cancel some", "abort BUILD"),
        Manage::CancelSomeTask => run("cancel one", "task cancel TASK"),
        Manage::DrainRunner(name) => {
            run("drain the runner", format!("runner drain {name}")).and(", then stop it")
        }
        Manage::AddImage => run("an administrator adds one", "image pull REFERENCE")
            .and(" or `swell image import FILE`"),
        Manage::ImportImageAgain(name) => {
            run("import the image again", format!("image import FILE --name {name}"))
                .and(&format!(" or `swell image pull {name}`, and make a new build"))
        }
        Manage::OpenRegistry(host) => run(
            &format!("write the mirror as {host}/PATH, or open that registry"),
            format!("registry add {host} --teams all"),
        ),
        Manage::RemoveSomeImage => run("remove some", "image rm IMAGE"),
        Manage::RemoveDomain(name) => run("remove the domain", format!("domain rm '{name}'")),
        Manage::PermitSecret => {
            run("the pipeline's owner sets a secret, and what it is for,", "secret set NAME")
        }
        Manage::SetSecret(name) => run("set it again", format!("secret set {name}")),
        Manage::RotateSecret(name) => run("replace it first", format!("secret rotate {name}")),
        Manage::RevokeSecret { name, version } => run(
            "to deploy a release that has run here before, set it and also revoke the old value",
            format!("secret revoke {name} {version}"),
        ),
        Manage::CreateToken => {
            run("an administrator makes a token", "token create NAME --role ROLE")
        }
        Manage::RenewToken(token) => {
            run("an administrator lets the machine back in", format!("token renew {token}"))
        }
        Manage::RevokeMachine(token) => run(
            "if the other machine is off for good, first revoke that one",
            format!("token revoke {token}"),
        ),
        Manage::RevokeTokensOf(name) => {
            run("an administrator frees the name", format!("token revoke {name} --all"))
        }
        Manage::CreateJoinToken => run("create a new join token", "cluster token --role ROLE"),
        Manage::CreateJoinTokenFor(property) => {
            run("create a token that allows it", "cluster token --role ROLE")
                .and(&format!(" and --{property}"))
        }
        Manage::SignIn => run("sign in", "login"),
        Manage::RemovePerson(name) => {
            run("an administrator frees the name", format!("person rm {name}"))
        }
        Manage::ChooseNameClaim => {
            run("an administrator chooses another claim", "sso set --name-claim CLAIM")
        }
        Manage::AllowEnvironment { team, environment } => {
            run("an administrator allows it", format!("team allow {team} --env {environment}"))
        }
        Manage::AllowDomain { team, host } => {
            run("an administrator allows it", format!("team allow {team} --domain {host}"))
        }
        Manage::AllowSource(team) => {
            run("an administrator allows it", format!("team allow {team} --source ADDRESS"))
        }
        Manage::Transfer => {
            run("an administrator gives it to a team", "team transfer TEAM --pipeline NAME")
                .and(" or `--repo NAME`")
        }
        Manage::AddOwner(team) => {
            run("first add another owner", format!("grant add NAME owner --team {team}"))
        }
        Manage::JoinServer => run("first join another server", "cluster token --role server"),
        Manage::RemoveServer(server) => run(
            "if this server replaces that one, first remove that one",
            format!("cluster remove {server}"),
        ),
        Manage::RemoveSomeServer => run("first remove one", "cluster remove SERVER"),
    }
}

fn look(look: &Look) -> Words {
    match look {
        Look::Overview => read("status", "shows what runs where"),
        Look::Status(subject @ Subject::Release(_)) => {
            read(format!("status {}", id_of(subject)), "shows the commit")
        }
        Look::Status(subject) => read(format!("status {}", id_of(subject)), "shows where it is"),
        Look::Why(subject) => read(format!("why {}", id_of(subject)), "says more"),
        Look::Logs(deployment) => read(format!("logs {}", at(deployment)), "shows the output"),
        Look::Data(pipeline) => read(format!("status {pipeline}"), "shows where the data is"),
        Look::Environment(name) => read(format!("env show {name}"), "shows its settings"),
        Look::Target(name) => read(format!("fleet show {name}"), "shows the target"),
        Look::Task(task) => read(format!("task show {task}"), "shows its state"),
        Look::Team(team) => read(format!("team show {team}"), "lists them"),
        Look::Repository(name) => read(format!("repo show {name}"), "lists them"),
        Look::SecretVersions(name) => read(format!("secret history {name}"), "lists them"),
        Look::Servers => read("cluster status", "shows the servers and what is wrong with each"),
        Look::Authority => read("cluster ca show", "shows the current CA"),
        Look::Identity => read("whoami", "shows whose token you use"),
        Look::List(listing) => list(*listing),
    }
}

fn list(listing: Listing) -> Words {
    match listing {
        Listing::Certificates => read("cert ls", "lists them"),
        Listing::Domains => read("domain ls", "lists them"),
        Listing::Environments => read("env ls", "lists them"),
        Listing::Forges => read("forge ls", "lists them"),
        Listing::Gateways => read("gateway ls", "lists them"),
        Listing::Grants => read("grant ls", "lists the grants"),
        Listing::Images => read("image ls", "lists them"),
        Listing::PackageHosts => read("package-host ls", "shows those that are"),
        Listing::Registries => read("registry ls", "shows those that are"),
        Listing::People => read("person ls", "lists the people"),
        Listing::Pipelines => read("pipeline ls", "lists them"),
        Listing::Releases => read("history", "lists the releases"),
        Listing::Repositories => read("repo ls", "lists them"),
        Listing::Runners => read("runner ls", "lists them"),
        Listing::Secrets => read("secret ls", "lists the secrets"),
        Listing::Targets => read("fleet ls", "lists the targets"),
        Listing::Tasks => read("task ls PIPELINE", "lists the runs that are kept"),
        Listing::Teams => read("team ls", "lists your teams"),
        Listing::Tokens => read("token ls", "lists them"),
    }
}

/// The arguments that name a deployment.
fn at(deployment: &DeploymentId) -> String {
    format!("{} -e {}", deployment.pipeline, deployment.environment)
}

fn options_of(consent: &Consent) -> String {
    let migration = match consent.migration {
        Some(MigrationChoice::Run) => " --migration run",
        Some(MigrationChoice::Skip) => " --migration skip",
        None => "",
    };
    let empty_data = flag("--allow-empty-data", consent.allows_empty_data);
    let older = flag("--allow-older", consent.allows_older);
    format!("{migration}{empty_data}{older}")
}

fn option(name: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map(|value| format!(" {name} {value}")).unwrap_or_default()
}

fn flag(name: &str, is_set: bool) -> String {
    if is_set { format!(" {name}") } else { String::new() }
}

/// The id or name of the subject, as commands take it.
fn id_of(subject: &Subject) -> String {
    let text = subject.to_string();
    text.split_once('/').map_or(text.clone(), |(_, id)| id.to_owned())
}
