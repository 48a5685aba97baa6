//! Performs the steps of a plan. Founding and joining are left to the roles' own code, which runs
//! in a child process with the settings that its unit will have.

use std::{
    fs::File,
    os::unix::fs::{OpenOptionsExt as _, chown},
    path::Path,
    process::Command,
    time::Duration,
};

use nix::sys::stat::{Mode, umask};
use tokio::time::{Instant, sleep};

use super::{
    PROGRAM, checks, cluster, files,
    machine::{SetupRecord, settings_of},
    plan::{Plan, Step},
    systemd,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
};
use swell_security::JoinToken;
use swell_system::crash;
use swell_values::principal::Role;

const STATE_FOLDER: &str = "/var/lib/swell";

/// How long the cluster may take to see a role, and how often it is asked.
const SEEN_WITHIN: Duration = Duration::from_secs(180);
const ASK_EVERY: Duration = Duration::from_millis(500);

/// How long a wait lasts before it is explained.
const EXPLAIN_AFTER: Duration = Duration::from_secs(10);

/// Restarts of a unit after which it counts as unable to start.
const RESTARTS_MAX: u32 = 3;

/// The right to change this machine's installation, which one process has at a time.
pub struct Installer<'c> {
    context: &'c Context,
    /// The token of `swell join`. Without one, the roles join this machine's own server.
    token: Option<JoinToken>,
    lock: File,
}

impl<'c> Installer<'c> {
    /// Checks the prerequisites, and waits until no other installation runs.
    pub fn begin(context: &'c Context, token: Option<JoinToken>) -> Result<Self> {
        checks::prerequisites()?;
        // The gateway is not root, and must reach its files whatever the umask of root.
        umask(Mode::from_bits_truncate(0o022));
        files::create_folder(Path::new(STATE_FOLDER), 0o755)?;

        let path = Path::new(STATE_FOLDER).join("install.lock");
        let failed = |error| file_error("lock", &path, &error);
        let lock = File::options().read(true).append(true).create(true).mode(0o600).open(&path);
        let lock = lock.map_err(failed)?;
        if lock.try_lock().is_err() {
            context.output.progress("waiting for another installation on this machine to end");
            lock.lock().map_err(failed)?;
        }
        Ok(Self { context, token, lock })
    }

    /// Performs the steps in order, and says what each has done.
    pub async fn run(&self, plan: &Plan) -> Result<()> {
        for step in &plan.steps {
            if let Some(done) = self.perform(step).await? {
                self.context.output.progress(done);
            }
            crash::point("install::step");
        }
        Ok(())
    }

    async fn perform(&self, step: &Step) -> Result<Option<String>> {
        let client = || cluster::local_client(self.context);
        let done = match step {
            Step::InstallUnits(role) => {
                systemd::install(*role)?;
                format!("installed {}", systemd::service(*role))
            }
            Step::WriteSettings(file) => {
                files::write(&file.path(), &file.text, files::settings_mode(file.role))?;
                format!("added settings to {}", file.path().display())
            }
            Step::WriteRecord(record) => return write_record(record).map(|()| None),
            Step::Found => {
                self.run_program(&["cluster", "init"], None)?;
                "founded the cluster".to_owned()
            }
            Step::Revoke(token) => cluster::revoke(&client()?, token).await?,
            Step::Join(role) => return self.join(*role).await.map(|()| None),
            Step::StartSocket => return systemd::start(systemd::GATEWAY_SOCKET).map(|()| None),
            Step::Start(role) => {
                systemd::start(&systemd::service(*role))?;
                format!("started {}", systemd::service(*role))
            }
            Step::Await(role) => return self.wait_until_seen(*role).await.map(|()| None),
            Step::CreateEnvironment => cluster::create_environment(&client()?).await?,
            Step::AllowDownloads => cluster::allow_downloads(&client()?).await?,
            Step::SetAuthority(authority) => cluster::set_authority(&client()?, authority).await?,
        };
        Ok(Some(done))
    }

    async fn join(&self, role: Role) -> Result<()> {
        let token = match &self.token {
            Some(token) => token.clone(),
            None => cluster::own_token(&cluster::local_client(self.context)?, role).await?,
        };

        let data = settings_of(role)?.data();
        // Other programs may read the releases in the agent's directory.
        files::create_folder(&data, if role == Role::Agent { 0o755 } else { 0o700 })?;
        if role == Role::Gateway && data.starts_with(STATE_FOLDER) {
            // systemd gives all files to the gateway's user, unless that user owns the directory.
            chown(&data, Some(0), Some(0)).map_err(|error| file_error("take", &data, &error))?;
        }
        self.run_program(&[role.name(), "--join-only"], Some(&token))
    }

    /// Runs this program as a unit would, without the user's variables. The token is in the child's
    /// environment, which only root can read.
    fn run_program(&self, arguments: &[&str], token: Option<&JoinToken>) -> Result<()> {
        let mut command = Command::new(PROGRAM);
        command.args(arguments).current_dir("/").env_clear().env("SWELL_LOG", "off");
        command.envs(token.map(|token| ("SWELL_JOIN", token.to_string())));
        // The child shares the lock, so the next installation waits for it if this one is killed.
        let output = command.stdin(self.lock.try_clone()?).output()?;
        if output.status.success() {
            return Ok(());
        }

        let said = String::from_utf8_lossy(&output.stderr);
        let detail = match said.trim().trim_start_matches("error: ") {
            "" => format!("`swell {}` ended with {}", arguments.join(" "), output.status),
            said => said.to_owned(),
        };
        Err(match token {
            Some(_) => Failure::new(Exit::Failed, "not_joined", detail),
            None => Failure::new(Exit::Failed, "step_failed", detail),
        })
    }

    async fn wait_until_seen(&self, role: Role) -> Result<()> {
        let data = settings_of(role)?.data();
        let unit = systemd::service(role);
        let restarts_before = systemd::show(&unit)?.restarts;
        let began = Instant::now();
        let mut is_explained = false;
        loop {
            let Err(unseen) = self.check_seen(role, &data).await else { return Ok(()) };
            if unseen.exit() == Exit::NotAllowed && role != Role::Server {
                return Err(unseen);
            }
            if systemd::show(&unit)?.restarts >= restarts_before + RESTARTS_MAX {
                let detail = format!("{unit} keeps ending");
                return Err(with_log(Failure::new(Exit::Failed, "step_failed", detail), role));
            }
            if began.elapsed() >= SEEN_WITHIN {
                let detail = format!("the cluster does not see the {role}: {}", unseen.detail());
                return Err(with_log(Failure::new(Exit::TimedOut, "timed_out", detail), role));
            }
            if !is_explained && began.elapsed() >= EXPLAIN_AFTER {
                self.context.output.progress(waiting_for(role, unseen.detail()));
                is_explained = true;
            }
            sleep(ASK_EVERY).await;
        }
    }

    async fn check_seen(&self, role: Role, data: &Path) -> Result<()> {
        if role == Role::Server {
            return cluster::check_server(self.context, data).await;
        }
        let servers = match &self.token {
            Some(token) => token.servers.clone(),
            None => vec![cluster::local_server(&cluster::local_client(self.context)?)],
        };
        cluster::check_session(data, &servers).await
    }
}

/// Says why the cluster does not see `role` yet.
fn waiting_for(role: Role, reason: &str) -> String {
    let minutes = SEEN_WITHIN.as_secs() / 60;
    let mut text =
        format!("waiting up to {minutes} minutes until the cluster sees the {role}: {reason}");
    if role != Role::Server {
        text += "\n  if this machine replaces another, that one's session must time out first";
    }
    format!("{text}\n  `journalctl -u swell-{role}` shows what the {role} does")
}

fn write_record(record: &SetupRecord) -> Result<()> {
    let data = settings_of(Role::Server)?.data();
    files::create_folder(&data, 0o700)?;
    files::write(&SetupRecord::path(&data), serde_json::json!(record).to_string(), 0o600)
}

fn with_log(failure: Failure, role: Role) -> Failure {
    let log: String = systemd::last_lines(role).lines().flat_map(|line| ["\n  | ", line]).collect();
    failure
        .and_detail(&format!("its log ends with:{log}"))
        .hint(format!("see `journalctl -u swell-{role}`; then run the same command again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_wait_names_its_reason_its_limit_and_the_log() {
        let said = waiting_for(Role::Agent, "it has no session");
        for part in ["3 minutes", "it has no session", "replaces", "journalctl -u swell-agent"] {
            assert!(said.contains(part), "{said}");
        }
    }
}
