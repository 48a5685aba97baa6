//! Parses the command line, dispatches to the command, and turns its result into an exit code.

use std::{ffi::OsString, path::Path};

use clap::{CommandFactory as _, FromArgMatches as _, error::ErrorKind};

use super::{
    args::{Cli, Command},
    commands::{
        accessory, act, artifact, audit, backup, build, changes, cluster, completion, config,
        deploy, diff, doctor, env, events, fleet, forge, gateway, git_credential, git_remote,
        grant, history, image, init, instances, login, logs, package_host, pipeline, plan, preview,
        reconfigure, registry, repo, restart, rollback, runner, schema, secret, service_account,
        sso, status, team, test_results, token, trigger, ui, undeploy, upgrade, validate, version,
        whoami, why,
    },
    context::{Context, Hooks},
    failure::{Exit, Failure, Result},
    globals::Globals,
    help,
    output::Output,
    role_file::{self, RoleFile, RoleSources},
    roles::{GatewayArgs, RunnerArgs},
    suggest::suggest,
};

/// Parses the command line, and a role's configuration file. Errors, `--help` and `--version` are
/// printed here; the returned error is the exit code.
pub fn parse(arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Cli, Exit> {
    let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
    let wants_json = arguments
        .iter()
        .take_while(|argument| *argument != "--")
        .any(|argument| argument == "--json");
    let var = |name: &str| std::env::var(name).ok();
    let folder = Path::new(role_file::FOLDER);
    let error = match parse_with(
        || help::grouped(Cli::command()),
        &arguments,
        &RoleSources { var: &var, folder },
    ) {
        Ok(cli) => return Ok(cli),
        Err(ParseError::CommandLine(error)) => error,
        Err(ParseError::File(failure)) => {
            return Err(exit_of(
                &Output::of_process(wants_json, false, Default::default()),
                Err(failure),
            ));
        }
    };

    let is_help = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    if wants_json && !is_help {
        let text = error.render().to_string();
        let detail = text.strip_prefix("error: ").unwrap_or(&text).trim();
        let failure = Failure::usage(detail).hint("`swell --help` lists the commands");
        // With standard output closed, the exit code is all that can be reported.
        Output::of_process(true, false, Default::default()).json(&failure.to_json()).ok();
    } else {
        error.print().ok();
    }
    Err(if is_help { Exit::Done } else { Exit::Usage })
}

/// Why the command line could not be parsed.
#[derive(Debug)]
pub(super) enum ParseError {
    /// An argument or an environment variable is wrong.
    CommandLine(clap::Error),
    /// The role's configuration file is wrong.
    File(Failure),
}

impl From<clap::Error> for ParseError {
    fn from(error: clap::Error) -> Self {
        Self::CommandLine(error)
    }
}

impl From<Failure> for ParseError {
    fn from(failure: Failure) -> Self {
        Self::File(failure)
    }
}

/// Parses the command line once to learn the role and its file, and again with the file's values as
/// defaults.
pub(super) fn parse_with(
    command: impl Fn() -> clap::Command,
    arguments: &[OsString],
    sources: &RoleSources<'_>,
) -> Result<Cli, ParseError> {
    let parse =
        |command: clap::Command| Cli::from_arg_matches(&command.try_get_matches_from(arguments)?);
    let cli = parse(command())?;
    let role = match &cli.command {
        Command::Server(_)
        | Command::Cluster(
            cluster::ClusterCommand::Init(_) | cluster::ClusterCommand::Recover(_),
        )
        | Command::Backup(backup::BackupCommand::Restore { .. }) => "server",
        Command::Runner(RunnerArgs { command: None, .. }) => "runner",
        Command::Agent(_) => "agent",
        Command::Gateway(GatewayArgs { command: None, .. }) => "gateway",
        Command::Dev(_) if cli.globals.config_file.is_some() => {
            let failure = Failure::usage("`swell dev` reads no configuration file");
            return Err(failure.hint("remove --config; `swell dev --help` lists the flags").into());
        }
        _ => return Ok(cli),
    };

    let file = RoleFile::read(role, &cli.globals, sources)?;
    let (command, tuning) = file.apply(command(), role, sources)?;
    let mut cli = parse(command)?;
    match &mut cli.command {
        Command::Agent(args) if !args.status => args.tuning = tuning,
        Command::Gateway(args) => args.tuning = tuning,
        Command::Runner(args) => args.tuning = tuning,
        Command::Server(args) => args.tuning = tuning,
        _ => cli.globals.is_config_of_role = true,
    }
    Ok(cli)
}

/// Runs a client command and prints its result or error. Roles are run by `main`.
pub async fn run(globals: &Globals, command: Command, hooks: Hooks) -> Exit {
    let context = match Context::of_process(globals, hooks) {
        Ok(context) => context,
        Err((output, failure)) => {
            output.set_stream(is_stream(&command));
            return exit_of(&output, Err(failure));
        }
    };
    let result = dispatch(&context, command).await;
    exit_of(&context.output, result)
}

/// The exit code of a command. Prints its error on standard error, or with `--json` as an object on
/// standard output.
pub(super) fn exit_of(output: &Output, result: Result<Exit>) -> Exit {
    match result {
        Ok(exit) => exit,
        Err(failure) if failure.is_closed_output() => Exit::Failed,
        Err(failure) if output.json => {
            output.json_failure(&failure).ok();
            failure.exit()
        }
        Err(failure) => {
            output.error_line(failure.to_string());
            failure.exit()
        }
    }
}

/// Runs a client command. A name that does not exist fails with a suggestion.
pub(super) async fn dispatch(context: &Context, command: Command) -> Result<Exit> {
    context.output.set_stream(is_stream(&command));
    match execute(context, command).await {
        Err(failure) => match context.client() {
            Ok(client) => Err(suggest(&client, failure).await),
            Err(_) => Err(failure),
        },
        done => done,
    }
}

/// Whether the command prints one object per line with `--json`.
fn is_stream(command: &Command) -> bool {
    match command {
        Command::Events(args) => args.follow,
        Command::Logs(args) => args.follow,
        Command::Status(args) => args.watch,
        _ => false,
    }
}

async fn execute(context: &Context, command: Command) -> Result<Exit> {
    match command {
        Command::Runner(RunnerArgs { command: Some(command), .. }) => {
            runner::run(context, command).await
        }
        Command::Agent(args) if args.status => crate::commands::agent_status::run(context, &args),
        Command::Gateway(GatewayArgs { command: Some(command), .. }) => {
            gateway::run(context, command).await
        }
        Command::Dev(_)
        | Command::Server(_)
        | Command::Runner(_)
        | Command::Agent(_)
        | Command::Gateway(_) => Err(Failure::new(
            Exit::Failed,
            "role",
            "a role was passed to the client; this is a bug in swell",
        )),
        Command::Setup(args) => crate::commands::setup::run(context, *args).await,
        Command::Join(args) => crate::commands::join::run(context, *args).await,
        Command::Init(args) => init::run(context, args),
        Command::Launch(args) => crate::commands::launch::run(context, *args).await,
        Command::Validate(args) => validate::run(context, args),
        Command::Schema => schema::run(context),
        Command::Plan(args) => plan::run(context, args).await,
        Command::Build(args) => build::run(context, args).await,
        Command::Deploy(args) => deploy::run(context, args).await,
        Command::Reconfigure(args) => reconfigure::run(context, args).await,
        Command::Accessory(command) => accessory::run(context, command).await,
        Command::Undeploy(args) => undeploy::run(context, args).await,
        Command::Rollback(args) => rollback::run(context, args).await,
        Command::Preview(args) => preview::run(context, args).await,
        Command::Promote(args) => act::promote(context, args).await,
        Command::Approve(args) => act::approve(context, args).await,
        Command::OverrideFreeze(args) => act::override_freeze(context, args).await,
        Command::Run(args) => crate::commands::run::run(context, args).await,
        Command::Hold(args) => crate::commands::hold::run(context, args).await,
        Command::Task(args) => crate::commands::task::run(context, args).await,
        Command::Flag(args) => crate::commands::flag::run(context, args).await,
        Command::Pause(args) => act::pause(context, args).await,
        Command::Resume(args) => act::resume(context, args).await,
        Command::Abort(args) => act::abort(context, args).await,
        Command::Retry(args) => act::retry(context, args).await,
        Command::Status(args) => status::run(context, args).await,
        Command::Restart(args) => restart::run(context, args).await,
        Command::Scale(args) => instances::scale(context, args).await,
        Command::Data(command) => crate::commands::data::run(context, command).await,
        Command::Move(args) => crate::commands::data::former_move(context, args).await,
        Command::Logs(args) => logs::run(context, args).await,
        Command::Tests(args) => test_results::run(context, args).await,
        Command::History(args) => history::run(context, args).await,
        Command::Why(args) => why::run(context, args).await,
        Command::Diff(args) => diff::run(context, args).await,
        Command::Changes(args) => changes::run(context, args).await,
        Command::Ui => ui::run(context).await,
        Command::Events(args) => events::run(context, args).await,
        Command::Secret(command) => secret::run(context, command).await,
        Command::Team(command) => team::run(context, command).await,
        Command::Grant(command) => grant::run(context, command).await,
        Command::ServiceAccount(command) => service_account::run(context, command).await,
        Command::Token(command) => token::run(context, command).await,
        Command::Audit(args) => audit::run(context, args).await,
        Command::Pipeline(command) => pipeline::run(context, command).await,
        Command::Forge(command) => forge::run(context, command).await,
        Command::Trigger(command) => trigger::run(context, command).await,
        Command::Repo(command) => repo::run(context, command).await,
        Command::Artifact(command) => artifact::run(context, command).await,
        Command::Domain(command) => crate::commands::domain::run(context, command).await,
        Command::Maintenance(command) => crate::commands::maintenance::run(context, command).await,
        Command::Cert(command) => crate::commands::cert::run(context, command).await,
        Command::Image(command) => image::run(context, command).await,
        Command::Registry(command) => registry::run(context, command).await,
        Command::PackageHost(command) => package_host::run(context, command).await,
        Command::Fleet(command) => fleet::run(context, command).await,
        Command::Env(command) => env::run(context, command).await,
        Command::Cluster(command) => cluster::run(context, command).await,
        Command::Backup(command) => backup::run(context, command).await,
        Command::Login(args) => login::run(context, args).await,
        Command::Logout => login::logout(context).await,
        Command::Sso(command) => sso::run(context, command).await,
        Command::Person(command) => sso::person(context, command).await,
        Command::Whoami => whoami::run(context).await,
        Command::GitCredential(args) => git_credential::run(context, args),
        Command::GitRemote(args) => git_remote::run(context, args).await,
        Command::Doctor => doctor::run(context).await,
        Command::Config(command) => config::run(context, command),
        Command::Completion(args) => completion::run(context, args, &mut Cli::command()),
        Command::Man(args) => crate::commands::man::run(&args, Cli::command()),
        Command::Upgrade(args) => upgrade::run(context, args).await,
        Command::Version => version::run(context),
    }
}
