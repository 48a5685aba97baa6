//! Starts the accessories of the tests, and gives the script its way to them.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use super::{blame, failed};
use crate::{
    accessory_plan::{Passwords, Plan, listed},
    accessory_shims::{clear_accessories, shim_dir},
    folder::{Folder, make_dir, remove_dir},
    run::{Run, Stop, lost},
};
use swell_pipeline_file::{PipelineFile, SecretUse, Service};
use swell_records::build::Phase;
use swell_sandbox::{
    cgroup::Limits,
    hub::Hub,
    runtime::{self, ShimStatus},
    shim::{Bind, ContainerSpec, Isolation, Membership, NETWORK_FILES, ShimSecrets, ShimSpec},
    spool::OutputPolicy,
};
use swell_system::error_chain::chain;
use swell_values::{ids::ServiceName, units::Millis};

/// The script's number in the hub. The accessories follow it.
const SCRIPT_MEMBER: u8 = 0;
/// Size of each of the two files that hold an accessory's output, in bytes.
const OUTPUT_FILE_BYTES: u64 = 1 << 20;
/// How long an accessory outlasts the build's timeout if no runner stops it. The script must reach
/// that timeout first, or the accessory would get the blame.
const OUTLASTS: Millis = Millis::from_secs(60);

/// What the accessories and the script have in common.
pub(crate) struct Group {
    pub(super) hub: Arc<Hub>,
    passwords: Passwords,
    /// The `/etc/hosts` of each of them.
    hosts: PathBuf,
}

impl Group {
    /// Makes `script` a member. It gets the throwaway secrets as files and as variables.
    pub fn admit(&self, script: &mut ShimSpec, secrets: &mut ShimSecrets, file: &PipelineFile) {
        self.add_member(script, SCRIPT_MEMBER, "script");
        secrets.files.extend(self.passwords.files());
        for (name, value) in self.passwords.script_variables(file) {
            script.env.extend(value.map(|value| (name, value)));
        }
    }

    /// Moves the spec of the test phase below the phase's control group, and links it to the hub.
    /// All members together thus stay within what the build was scheduled for.
    fn add_member(&self, spec: &mut ShimSpec, member: u8, name: &str) {
        let Isolation::Container(container) = &mut spec.kind else { return };
        container.group = Some(Membership { hub: self.hub.path(), member, limits: spec.limits });
        container.binds.push(Bind {
            source: self.hosts.clone(),
            destination: "/etc/hosts".into(),
            read_only: true,
            owned_by_container: false,
        });
        spec.cgroup = format!("{}/{name}", spec.cgroup);
    }
}

impl Run {
    /// Starts the accessories that `phase` needs, and waits until they are ready. None if it needs
    /// none, or if its script has started before the runner did.
    pub(crate) async fn start_accessories(
        &mut self,
        phase: Phase,
        file: &PipelineFile,
    ) -> Result<Option<Group>, Stop> {
        if phase != Phase::Test || listed(file).is_empty() || self.has_script_started().await? {
            return Ok(None);
        }
        // Readers of the log leave a segment once a later one exists, so the script needs a new one
        // after the lines below.
        self.record.running = None;
        clear_accessories(&self.folder).await.map_err(lost)?;

        let began = Instant::now();
        let group = self.create_group(file).await?;
        let mut started = Vec::new();
        for (member, (name, accessory)) in (SCRIPT_MEMBER + 1..).zip(listed(file)) {
            let plan = self.plan_accessory(file, name, accessory, &group.passwords)?;
            self.line(Phase::Test, &format!("starting accessory {name}"))?;
            self.start_accessory(file, &group, member, &plan).await?;
            started.push((member, plan));
        }

        self.wait_until_ready(file, &group, &started, began).await?;
        self.record.spent.0 += began.elapsed().as_millis() as u64;
        self.log_variables(file, &group.passwords)?;
        Ok(Some(group))
    }

    async fn has_script_started(&self) -> Result<bool, Stop> {
        let Some(dir) = self.present_segment(Phase::Test) else { return Ok(false) };
        let status = runtime::status(&dir).await.map_err(|error| lost(chain(&error)))?;
        Ok(status != ShimStatus::NotStarted)
    }

    async fn create_group(&self, file: &PipelineFile) -> Result<Group, Stop> {
        let passwords = Passwords::generate(file)
            .map_err(|error| lost(format!("failed to make up a password: {error}")))?;
        let hub = self.run_blocking(Hub::create).await?.map_err(|error| {
            lost(format!(
                "failed to create a network for accessories, which needs iproute2: {error}"
            ))
        })?;

        let folder = self.folder.clone();
        let text = hosts_text(file);
        let hosts = self.run_blocking(move || begin_afresh(&folder, &text)).await??;
        Ok(Group { hub: Arc::new(hub), passwords, hosts })
    }

    fn plan_accessory(
        &self,
        file: &PipelineFile,
        name: &ServiceName,
        accessory: &Service,
        passwords: &Passwords,
    ) -> Result<Plan, Stop> {
        let image = match file.image_of(accessory) {
            Some(built) => self.built_image(built)?,
            None => {
                let imported = self.record.accessory_images.get(name).cloned();
                imported.ok_or_else(|| unusable(name, "it has no image"))?
            }
        };
        Plan::new(name, accessory, image, &self.job.build, passwords)
            .map_err(|why| unusable(name, &why))
    }

    async fn start_accessory(
        &mut self,
        file: &PipelineFile,
        group: &Group,
        member: u8,
        plan: &Plan,
    ) -> Result<(), Stop> {
        let name = &plan.name;
        let granted = self.context.options.caps.grant(file);
        let id_base = self.open_disk().await?;
        let mut spec = self.spec(Phase::Test, "", granted, id_base, plan.env.clone());
        if let Isolation::Container(ContainerSpec { binds, .. }) = &mut spec.kind {
            binds.clear();
        }
        group.add_member(&mut spec, member, &format!("accessory-{name}"));
        spec.command = plan.command.clone();
        spec.cwd = plan.workdir();
        spec.limits = own_limits(&plan.service, spec.limits);
        spec.time_limit = spec.time_limit.map(|left| Millis(left.0 + OUTLASTS.0));
        spec.output = OutputPolicy::Rotate { file_bytes: OUTPUT_FILE_BYTES };

        let prepared = self.in_image_of_accessory(spec, file, plan).await;
        let spec = prepared.map_err(|stop| blame(stop, name))?;
        spec.check().map_err(|error| unusable(name, &error.to_string()))?;

        let secrets = self.secrets_of_accessory(&plan.service, &group.passwords);
        let dir = shim_dir(&self.folder, name);
        let started = self.context.options.shim.start_with_secrets(&dir, &spec, &secrets).await;
        started.map_err(|error| {
            lost(format!("accessory {name} could not be started: {}", chain(&error)))
        })?;
        swell_system::crash::point("attempt::accessory_started");
        Ok(())
    }

    /// The accessory gets none of the build's secrets. They are masked, because the script may send
    /// one to it.
    fn secrets_of_accessory(&self, accessory: &Service, passwords: &Passwords) -> ShimSecrets {
        let mut secrets = self.shim_secrets(&[]);
        for (name, value) in passwords.files() {
            if accessory.secrets.values().any(|used| *used == SecretUse::File(name.clone())) {
                secrets.files.insert(name, value);
            } else {
                secrets.masked.push(value);
            }
        }
        secrets
    }

    fn log_variables(&mut self, file: &PipelineFile, passwords: &Passwords) -> Result<(), Stop> {
        let variables = passwords.script_variables(file);
        let lists = [
            (true, "variables with a throwaway secret"),
            (false, "secret variables that only a deployed service gets"),
        ];
        for (has_value, title) in lists {
            let chosen = variables.iter().filter(|(_, value)| value.is_some() == has_value);
            let names = Vec::from_iter(chosen.map(|(name, _)| name.as_str()));
            if !names.is_empty() {
                self.line(Phase::Test, &format!("{title}: {:.2000}", names.join(", ")))?;
            }
        }
        Ok(())
    }
}

fn unusable(name: &ServiceName, why: &str) -> Stop {
    let hint = format!("correct [accessory.{name}], and push again");
    failed(Phase::Test, name.as_str(), &format!("cannot be started: {why}"), &hint, String::new())
}

/// The accessory's `limits`, which can only lower those of the `build`.
fn own_limits(accessory: &Service, build: Limits) -> Limits {
    let own = &accessory.limits;
    let lower = |own: Option<u64>, most: Option<u64>| own.into_iter().chain(most).min();
    let cores = own.cpu.map(|cpu| cpu.as_f64());
    Limits {
        memory_bytes: lower(own.memory.map(|memory| memory.0), build.memory_bytes),
        cpu_cores: cores.into_iter().chain(build.cpu_cores).reduce(f64::min),
        pids: lower(own.pids, build.pids),
        nofile: lower(own.nofile, build.nofile),
    }
}

fn hosts_text(file: &PipelineFile) -> String {
    let usual = NETWORK_FILES.iter().filter(|(name, _)| *name == "hosts");
    let usual = usual.map(|(_, text)| (*text).to_owned());
    let line = |(member, (name, _))| format!("{} {name}\n", Hub::address_of(member));
    usual.chain((SCRIPT_MEMBER + 1..).zip(listed(file)).map(line)).collect()
}

/// Removes what earlier accessories of the attempt left, and writes `hosts`. Returns that file.
fn begin_afresh(folder: &Folder, hosts: &str) -> Result<PathBuf, Stop> {
    remove_dir(&folder.accessory_shims())?;
    remove_dir(&folder.accessory_scratch())?;
    make_dir(&folder.accessory_scratch())?;
    // No accessory has a dot in its name.
    let path = folder.accessory_scratch().join("etc.hosts");
    write_public(&path, hosts)
        .map_err(|error| lost(format!("failed to use the runner's disk: {error}")))?;
    Ok(path)
}

fn write_public(path: &Path, text: &str) -> io::Result<()> {
    fs::write(path, text)?;
    fs::set_permissions(path, Permissions::from_mode(0o644))
}
