//! The tree of commands. Each command's arguments are defined next to its code, in `commands/`.

use clap::{Parser, Subcommand};

use super::{
    commands::{
        accessory, act, artifact, audit, backup, build, cert, changes, cluster, completion, config,
        deploy, diff, domain, env, events, flag, fleet, forge, git_credential, git_remote, grant,
        history, hold, image, init, instances, login, logs, maintenance, package_host, pipeline,
        plan, preview, reconfigure, registry, repo, restart, rollback, run, secret,
        service_account, sso, status, task, team, test_results, token, trigger, undeploy, upgrade,
        validate, why,
    },
    globals::Globals,
    help,
    roles::{AgentArgs, DevArgs, GatewayArgs, RunnerArgs, ServerArgs},
};

/// The whole command line.
#[derive(Debug, Parser)]
#[command(
    name = "swell",
    version,
    about = "Turns a git push into a healthy fleet, and a bad push back before users notice",
    max_term_width = help::WIDTH_MAX,
    disable_help_subcommand = true
)]
pub struct Cli {
    #[command(flatten)]
    pub globals: Globals,
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of `swell`, which `help::GROUPS` sorts into groups
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Runs everything on this machine: a server with a runner, a gateway and a few agents
    Dev(DevArgs),
    /// Runs a server of the cluster
    Server(ServerArgs),
    /// Runs builds on this machine, or manages the runners of the cluster
    Runner(RunnerArgs),
    /// Makes this machine a target that releases are deployed to
    Agent(AgentArgs),
    /// Forwards users' requests to healthy instances, or manages the gateways of the cluster
    Gateway(GatewayArgs),
    /// Turns this machine into a cluster that builds, runs and serves your projects
    Setup(Box<crate::commands::setup::SetupArgs>),
    /// Adds this machine to a cluster, in the role of a join token
    Join(Box<crate::commands::join::JoinArgs>),

    /// Writes a commented swell.toml for the current repository
    Init(init::InitArgs),
    /// Takes the project in this directory to its first deploy, and prints its address
    Launch(Box<crate::commands::launch::LaunchArgs>),
    /// Checks a pipeline file without a server
    Validate(validate::ValidateArgs),
    /// Prints the JSON Schema of swell.toml
    Schema,
    /// Shows what a deploy would do, without changing anything
    Plan(plan::PlanArgs),
    /// Builds a commit and follows the build
    Build(build::BuildArgs),
    /// Deploys a release to an environment and follows the rollout
    Deploy(deploy::DeployArgs),
    /// Changes run-time settings without a build and follows the rollout
    Reconfigure(reconfigure::ReconfigureArgs),
    /// Lists the databases and caches beside an application, and applies their changes
    #[command(subcommand)]
    Accessory(accessory::AccessoryCommand),
    /// Returns an environment to its last good release and follows the rollout
    Rollback(rollback::RollbackArgs),
    /// Stops a pipeline in an environment: its routes go first, then its instances
    Undeploy(undeploy::UndeployArgs),
    /// Prints the request header with which testers reach a rollout's new release
    Preview(preview::PreviewArgs),
    /// Skips the waiting time of a rollout's current gate
    Promote(act::PromoteArgs),
    /// Shows what a waiting rollout would change, and approves it
    Approve(act::ApproveArgs),
    /// Lets a waiting rollout start despite a freeze, for an emergency
    OverrideFreeze(act::OverrideFreezeArgs),
    /// Pauses a rollout before its next change
    Pause(act::PauseArgs),
    /// Resumes a paused rollout
    Resume(act::ResumeArgs),
    /// Cancels a build, or stops a rollout and reverts what it changed
    Abort(act::AbortArgs),
    /// Queues a failed build again and follows it
    Retry(act::RetryArgs),
    /// Replaces a pipeline's instances with new ones, a few targets at a time
    Restart(restart::RestartArgs),
    /// Changes the number of a service's instances, without a release or a bake
    Scale(instances::ScaleArgs),
    /// Manages the data of services: lists and takes snapshots, restores, and moves it
    #[command(subcommand)]
    Data(crate::commands::data::DataCommand),
    /// Does what `swell data confirm` and `swell data reset` do, under its name in 0.2.0
    #[command(hide = true)]
    Move(crate::commands::data::FormerMoveArgs),
    /// Runs a command of the deployed release on one target
    Run(run::RunArgs),
    /// Stops or resumes automatic deploys
    #[command(subcommand)]
    Hold(hold::HoldCommand),
    /// Shows users a maintenance page in place of a pipeline
    #[command(subcommand)]
    Maintenance(maintenance::MaintenanceCommand),

    /// Shows what runs where, or one build, rollout, release or pipeline
    Status(status::StatusArgs),
    /// Prints the output of a pipeline's services, a build, or a rollout's failed targets
    Logs(logs::LogsArgs),
    /// Shows the results in a build's JUnit reports
    Tests(test_results::TestsArgs),
    /// Lists builds and rollouts, newest first
    History(history::HistoryArgs),
    /// Explains the state of a build or rollout, or the health of a pipeline
    Why(why::WhyArgs),
    /// Compares two releases, and lists the commits between them
    Diff(diff::DiffArgs),
    /// Lists recent changes and who made them, newest first
    Changes(changes::ChangesArgs),
    /// Lists past events, and optionally follows new ones
    Events(events::EventsArgs),
    /// Lists the audit log: who changed what, from where and why, and which requests were refused
    Audit(audit::AuditArgs),
    /// Prints a link that signs a browser in to the dashboard
    Ui,

    /// Manages pipelines: repositories that are built and deployed
    #[command(subcommand)]
    Pipeline(pipeline::PipelineCommand),
    /// Manages forges, such as GitHub, which send webhooks and receive commit statuses
    #[command(subcommand)]
    Forge(forge::ForgeCommand),
    /// Manages how a pipeline detects pushes to an external repository
    #[command(subcommand)]
    Trigger(trigger::TriggerCommand),
    /// Manages git repositories hosted by Groundswell
    #[command(subcommand)]
    Repo(repo::RepoCommand),
    /// Manages artifacts: the output of builds
    #[command(subcommand)]
    Artifact(artifact::ArtifactCommand),
    /// Inspects migrations, scheduled jobs and other tasks
    #[command(subcommand)]
    Task(task::TaskCommand),
    /// Manages feature flags
    #[command(subcommand)]
    Flag(flag::FlagCommand),
    /// Manages the names under which users reach services
    #[command(subcommand)]
    Domain(domain::DomainCommand),
    /// Manages the certificates that gateways serve HTTPS with
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Manages the OCI images in which builds and services run
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// Manages the registries from which servers pull images
    #[command(subcommand)]
    Registry(registry::RegistryCommand),
    /// Manages the hosts from which builds may download packages
    #[command(subcommand)]
    PackageHost(package_host::PackageHostCommand),
    /// Manages targets: the machines that releases run on
    #[command(subcommand)]
    Fleet(fleet::FleetCommand),
    /// Manages environments: sets of targets, and the policy for changing them
    #[command(subcommand)]
    Env(env::EnvCommand),
    /// Creates a cluster, lets machines join it, and manages its servers
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Creates, checks and restores backups of the cluster
    #[command(subcommand)]
    Backup(backup::BackupCommand),

    /// Manages secrets for builds, services and logins
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Manages teams, which own repositories and pipelines
    #[command(subcommand)]
    Team(team::TeamCommand),
    /// Manages the roles of people, groups and service accounts
    #[command(subcommand)]
    Grant(grant::GrantCommand),
    /// Manages the identities of programs that work for a team
    #[command(subcommand)]
    ServiceAccount(service_account::ServiceAccountCommand),
    /// Manages tokens: one for each person, agent, runner and gateway
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Manages single sign-on through an OpenID Connect provider
    #[command(subcommand)]
    Sso(sso::SsoCommand),
    /// Manages the people who use single sign-on
    #[command(subcommand)]
    Person(sso::PersonCommand),
    /// Signs in to a server through a browser, or stores a token for it
    Login(login::LoginArgs),
    /// Ends your sign-in, and deletes the stored token
    Logout,
    /// Shows the name and role that your token has on the server
    Whoami,
    /// Passes your token to git, as a credential helper
    #[command(hide = true)]
    GitCredential(git_credential::GitCredentialArgs),
    /// Connects git to a server that answers, as a remote helper
    #[command(hide = true)]
    GitRemote(git_remote::GitRemoteArgs),
    /// Checks this machine and the server for common problems
    Doctor,
    /// Shows the settings of this program
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Prints a completion script for a shell
    Completion(completion::CompletionArgs),
    /// Writes the man pages into a directory
    #[command(hide = true)]
    Man(crate::commands::man::ManArgs),
    /// Replaces this program with the one in a signed bundle, or undoes the last upgrade
    Upgrade(upgrade::UpgradeArgs),
    /// Prints the version
    Version,
}
