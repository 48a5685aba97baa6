//! Builds the launch parameters of an instance: command, environment, working directory and limits.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::{
    config::refusal::Refusal,
    file_server,
    host_info::{FLAGS_VARIABLE, HostInfo},
    state::journal::Instance,
};
use swell_pipeline_file::{InterpolationError, SecretUse, Variable, expand};
use swell_records::{fleet::TargetInfo, image::IMAGES_ONLY_FILE, task::TaskExit};
use swell_sandbox::{
    cgroup::Limits,
    shim::{DEFAULT_PATH, ExitRecord, Isolation, Outcome, SECRETS_FOLDER, ShimSpec, StopPolicy},
    spool::OutputPolicy,
};
use swell_values::ids::{DeploymentId, PipelineName};

/// Size of each of the two files that hold an instance's output, in bytes.
const OUTPUT_FILE_BYTES: u64 = 4 << 20;

/// One instance, ready to be started or probed.
#[derive(Debug, Clone)]
pub(crate) struct Launch {
    command: Vec<String>,
    /// The health probe command, or empty if the instance has none.
    pub probe: Vec<String>,
    env: BTreeMap<String, String>,
    folder: PathBuf,
    limits: Limits,
    stop: StopPolicy,
    cgroup: String,
}

impl Launch {
    /// Builds the parameters for the current run of `instance`, whose release is unpacked in
    /// `folder`.
    pub fn of(
        deployment: &DeploymentId,
        instance: &Instance,
        folder: &Path,
        host: &HostInfo,
    ) -> Result<Self, Refusal> {
        let pipeline = &deployment.pipeline;
        let service = &instance.settings.settings;
        let id = format!("{pipeline}-{}", instance.name());
        let lookup = |variable: &Variable| variable_of(variable, deployment, instance, &id, host);
        let fill = |text: &String| {
            expand(text, lookup).map_err(|error| not_filled(instance, text, &error))
        };
        let fill_all = |texts: &[String]| texts.iter().map(fill).collect::<Result<Vec<_>, _>>();
        let image = service.pinned.as_deref();
        let mut env = image.map(|image| image.env.clone()).unwrap_or_default();
        env.extend(own_env(pipeline, instance, &id, &host.info));
        env.insert(FLAGS_VARIABLE.to_owned(), host.flags.url(&instance.environment, pipeline));
        for (name, value) in &service.env {
            env.insert(name.clone(), fill(value)?);
        }
        for (variable, used) in &service.secrets {
            if let SecretUse::File(name) = used {
                env.insert(variable.clone(), format!("{SECRETS_FOLDER}/{name}"));
            }
        }

        // Use the image's own working directory for its entry point, and for a command whose
        // release has no build output.
        let folder = &match image {
            Some(image) if service.command.is_empty() || folder.join(IMAGES_ONLY_FILE).exists() => {
                Path::new("/").join(&image.folder)
            }
            _ => folder.to_owned(),
        };
        extend_path(&mut env, &service.path, folder);
        let port = service.traffic_port().and_then(|port| instance.listening_port(port));
        let command = match service.files.as_ref().zip(port) {
            Some((files, port)) => file_server::command(files, host.info.address, port),
            None => [service.image_words(), &fill_all(&service.own_words())?].concat(),
        };
        let probe = match service.image_probe() {
            Some(check) => check.command.clone(),
            None => fill_all(&service.health.command)?,
        };
        let policy = &host.confinement.policy;

        Ok(Self {
            command: in_folder(command, folder),
            probe: in_folder(probe, folder),
            env,
            folder: folder.to_owned(),
            limits: Limits {
                memory_bytes: service.limits.memory.or(policy.memory_max).map(|memory| memory.0),
                cpu_cores: service.limits.cpu.map(|cpu| cpu.as_f64()),
                pids: service.limits.pids.or(Some(policy.pids_max)),
                nofile: service.limits.nofile,
            },
            stop: StopPolicy {
                signal: service.stop_signal().to_owned(),
                timeout: service.stop.timeout,
            },
            cgroup: format!(
                "/groundswell/agent/{}-{}/{}/{}",
                host.info.name,
                host.tag,
                host.confinement.layout.name(deployment),
                instance.name()
            ),
        })
    }

    /// Expands `words` as a command that runs beside `instance`, whose working directory is
    /// `folder`.
    pub fn other_command(
        deployment: &DeploymentId,
        instance: &Instance,
        folder: &Path,
        host: &HostInfo,
        words: &[String],
    ) -> Result<Vec<String>, Refusal> {
        let id = format!("{}-{}", deployment.pipeline, instance.name());
        let lookup = |variable: &Variable| variable_of(variable, deployment, instance, &id, host);
        let fill = |text: &String| {
            expand(text, lookup).map_err(|error| not_filled(instance, text, &error))
        };
        Ok(in_folder(words.iter().map(fill).collect::<Result<_, _>>()?, folder))
    }

    /// Builds the specification for the instance's shim.
    pub fn spec(&self, kind: Isolation) -> ShimSpec {
        ShimSpec {
            command: self.command.clone(),
            env: self.env.clone(),
            cwd: self.folder.clone(),
            kind,
            limits: self.limits,
            time_limit: None,
            stop: self.stop.clone(),
            input: None,
            output: OutputPolicy::Rotate { file_bytes: OUTPUT_FILE_BYTES },
            cgroup: self.cgroup.clone(),
        }
    }
}

/// How a command has ended, by the record of its shim.
pub(crate) fn exit_of(record: ExitRecord) -> TaskExit {
    match record.outcome {
        Outcome::Failed(failure) => TaskExit::NotStarted(failure.why),
        Outcome::Exited(0) if !record.stopped => TaskExit::Status(0),
        _ if record.timed_out => TaskExit::TimedOut,
        _ if record.stopped => TaskExit::Stopped,
        _ if record.oom_killed => TaskExit::OutOfMemory,
        Outcome::Exited(status) => TaskExit::Status(status),
        Outcome::Signaled(signal) => TaskExit::Signal(signal),
    }
}

fn not_filled(instance: &Instance, text: &str, error: &InterpolationError) -> Refusal {
    Refusal::new(
        format!(
            "service {}: failed to expand the variables in `{text}`: {error}",
            instance.service
        ),
        "correct it in swell.toml",
    )
}

fn variable_of(
    variable: &Variable,
    deployment: &DeploymentId,
    instance: &Instance,
    id: &str,
    host: &HostInfo,
) -> Option<String> {
    let info = &host.info;
    let has_own_network = host.confinement.gives_network(&instance.settings.settings);
    Some(match variable {
        Variable::Port(port) => instance.listening_port(port)?.to_string(),
        Variable::Pipeline => deployment.pipeline.to_string(),
        Variable::Service => instance.service.to_string(),
        Variable::Release => instance.release.number.to_string(),
        Variable::Environment => instance.environment.to_string(),
        Variable::Target => info.name.to_string(),
        // Programs bind this address, and a private network does not have the target's.
        Variable::Address if has_own_network => "0.0.0.0".to_owned(),
        Variable::Address => info.address.to_string(),
        Variable::Region => info.region.clone(),
        Variable::Zone => info.zone.clone(),
        Variable::Instance => id.to_owned(),
        // The servers have filled these in.
        Variable::Commit | Variable::Domain(_) | Variable::Url(_) => return None,
        Variable::Data => host.confinement.layout.data(deployment).to_str()?.to_owned(),
    })
}

/// The environment variables that tell an instance its identity.
fn own_env(
    pipeline: &PipelineName,
    instance: &Instance,
    id: &str,
    info: &TargetInfo,
) -> BTreeMap<String, String> {
    let own = [
        ("SWELL_PIPELINE", pipeline.to_string()),
        ("SWELL_SERVICE", instance.service.to_string()),
        ("SWELL_RELEASE", instance.release.to_string()),
        ("SWELL_ENVIRONMENT", instance.environment.to_string()),
        ("SWELL_TARGET", info.name.to_string()),
        ("SWELL_REGION", info.region.clone()),
        ("SWELL_ZONE", info.zone.clone()),
        ("SWELL_INSTANCE", id.to_owned()),
    ];

    // Most frameworks listen on the port in `PORT`.
    let port = instance
        .settings
        .settings
        .traffic_port()
        .and_then(|port| instance.listening_port(port))
        .map(|port| ("PORT", port.to_string()));
    own.into_iter().chain(port).map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Puts `folders` at the front of `PATH`. Relative ones begin at `start`.
fn extend_path(env: &mut BTreeMap<String, String>, folders: &[String], start: &Path) {
    for folder in folders.iter().rev() {
        let path = env.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
        *path = format!("{}:{path}", start.join(folder).display());
    }
}

/// Resolves the program against `folder` if it is a relative path that contains a slash.
fn in_folder(mut command: Vec<String>, folder: &Path) -> Vec<String> {
    if let Some(program) =
        command.first_mut().filter(|program| program.contains('/') && !program.starts_with('/'))
    {
        *program = folder.join(&*program).to_string_lossy().into_owned();
    }
    command
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn folders_of_path_come_before_those_of_the_image() {
        let mut env = BTreeMap::from([("PATH".to_owned(), "/image".to_owned())]);
        extend_path(&mut env, &[".venv/bin".to_owned(), "/opt".to_owned()], Path::new("/r"));
        assert_eq!(env["PATH"], "/r/.venv/bin:/opt:/image");
    }

    #[test]
    fn relative_program_is_in_the_release() {
        let command =
            |program: &str| in_folder(vec![program.to_owned(), "a/b".to_owned()], Path::new("/r"));
        assert_eq!(command("bin/api"), ["/r/bin/api", "a/b"]);
        assert_eq!(command("/bin/sh")[0], "/bin/sh");
        assert_eq!(command("perl")[0], "perl");
    }
}
