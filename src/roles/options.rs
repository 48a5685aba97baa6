//! Converts command line arguments to the options of each role. A wrong value is an error with a
//! hint.

use std::{num::NonZeroU32, path::Path};

use anyhow::{Context as _, Result, ensure};
use swell_agent::{AgentOptions, Policy};
use swell_artifacts::store::ContentSettings;
use swell_backup::Schedule;
use swell_cli::{
    Globals, role_file,
    roles::{
        AgentArgs, DevArgs, GatewayArgs, MemberArgs, PrometheusArgs, RunnerArgs, ServerArgs,
        Tuning, Upstream, default_data_dir,
    },
};
use swell_gateway::{GatewayConfig, Listener};
use swell_integrations::PrometheusSettings;
use swell_records::{
    build::Resources,
    fleet::{CACHE_LABEL, TargetInfo},
    identity::Applicant,
};
use swell_runner::scale_hook::ScaleHook;
use swell_values::ids::TargetName;

use super::{
    dev,
    machine::Machine,
    member::{MemberOptions, PEER_PORT},
    runner, server,
};

/// The data directory, name and addresses of a server.
pub fn member(args: MemberArgs) -> Result<MemberOptions> {
    let host = host_name()?;
    let name = args
        .name
        .map_or_else(|| host.parse(), Ok)
        .context("this machine's host name is not a valid server name; give one with --name")?;
    Ok(MemberOptions {
        data: args.data.unwrap_or_else(|| default_data_dir("server")),
        name,
        host,
        listen: args.listen,
        advertise: args.advertise,
        peer_listen: args.peer_listen.unwrap_or((args.listen.ip(), PEER_PORT).into()),
        peer_advertise: args.peer_advertise,
    })
}

/// The options of `swell server`.
pub fn server(args: ServerArgs, globals: &Globals) -> Result<server::Options> {
    args.check().map_err(anyhow::Error::msg)?;
    let runner = server::RunnerOptions {
        config: args.runner_config,
        json: globals.json,
        allow_unisolated: args.allow_unisolated,
    };
    let runner = args.runner.then_some(runner);
    let content = args
        .tuning
        .keys
        .get("content")
        .cloned()
        .map(toml::Value::try_into::<ContentSettings>)
        .transpose();

    let content = content
        .with_context(|| format!("{}: `[content]` is invalid", args.tuning.file.display()))?
        .unwrap_or_default();
    let webhooks =
        args.tuning.keys.get("webhook").cloned().map_or(Ok(Vec::new()), toml::Value::try_into);
    let webhooks = webhooks
        .with_context(|| format!("{}: a `[[webhook]]` is invalid", args.tuning.file.display()))?;
    let backup = args
        .tuning
        .keys
        .get("backup")
        .map(|table| anyhow::Ok(Schedule::new(table.clone().try_into()?)?));
    let backup = backup
        .transpose()
        .with_context(|| format!("{}: `[backup]` is invalid", args.tuning.file.display()))?;
    let quota = swell_http::Quota {
        rate: NonZeroU32::new(args.token_rate),
        concurrency: NonZeroU32::new(args.token_concurrency),
    };
    let certificate = args
        .tls_cert
        .zip(args.tls_key)
        .map(|(chain, key)| swell_http::CertificateFiles { chain, key });

    Ok(server::Options {
        member: member(args.member)?,
        join: args.join,
        election_timeout: args.election_timeout.as_duration(),
        certificate,
        quota,
        cache_bytes_max: args.cache_size.0,
        webhooks,
        backup,
        settings: args.tuning.file.starts_with(role_file::FOLDER).then(|| role_file::FOLDER.into()),
        vault: table(&args.tuning, "vault")?,
        prometheus: prometheus(args.prometheus)?,
        content,
        registries: table(&args.tuning, "registry")?,
        git: table(&args.tuning, "git")?,
        runner,
    })
}

fn prometheus(args: PrometheusArgs) -> Result<Option<PrometheusSettings>> {
    let url = args.prometheus;
    let token_file = args.prometheus_token_file;
    ensure!(
        url.is_some() || token_file.is_none(),
        "--prometheus-token-file needs --prometheus: add the URL, or remove the token file"
    );
    Ok(url.map(|url| PrometheusSettings { url, token_file }))
}

/// The options of `swell runner`.
pub fn runner(args: RunnerArgs, globals: &Globals) -> Result<runner::Options> {
    anyhow::ensure!(
        !args.launcher || args.scale_hook.is_some(),
        "--launcher needs --scale-hook: name the program that starts machines"
    );
    anyhow::ensure!(
        !args.once || args.scale_hook.is_none(),
        "--once and --scale-hook exclude each other: give the hook to a runner with --launcher"
    );

    let all = runner::default_capacity();
    let cpu_millis = args.cpu.map_or(all.cpu_millis, |cpu| (cpu * 1000.0) as u32);
    let resources = Resources { cpu_millis, memory: args.memory.unwrap_or(all.memory) };
    let data = args.upstream.data.clone().unwrap_or_else(|| default_data_dir("runner"));
    Ok(runner::Options {
        machine: machine(
            &args.upstream,
            globals,
            &data,
            Applicant::Runner { name: name(&args.upstream)?, once: args.once },
        ),
        data,
        resources,
        scale_hook: args.scale_hook.map(|program| ScaleHook {
            program,
            idle: args.scale_idle.as_duration(),
            is_launcher: args.launcher,
        }),
        caps: args.caps.within(resources),
        network: table(&args.tuning, "network")?,
        git: table(&args.tuning, "git")?,
        allow_unisolated: args.allow_unisolated,
    })
}

/// The table `[name]` of a role's file, or its defaults.
fn table<T: Default + serde::de::DeserializeOwned>(tuning: &Tuning, name: &str) -> Result<T> {
    let read =
        tuning.keys.get(name).cloned().map_or_else(|| Ok(T::default()), toml::Value::try_into);
    read.map_err(|error| {
        anyhow::anyhow!(
            "{}: [{name}]: {}",
            tuning.file.display(),
            error.to_string().trim_end().replace('\n', " ")
        )
    })
}

/// The options of `swell dev`.
pub fn dev(args: DevArgs) -> Result<dev::Options> {
    Ok(dev::Options {
        data: args.data.unwrap_or_else(|| default_data_dir("dev")),
        listen: args.listen,
        gateway: args.gateway,
        gateway_admin: args.gateway_admin,
        servers: args.servers,
        agents: args.agents,
        first_port: args.first_port,
        agent_config: args.agent_config,
        runner_config: args.runner_config,
        prometheus: prometheus(args.prometheus)?,
    })
}

/// Minimum upload rate, in bytes per second. At a lower rate, pieces would time out.
const UPLOAD_RATE_MIN: u64 = 256 << 10;

/// The socket on which journald takes its native protocol.
const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// The options of `swell agent`.
pub fn agent(args: AgentArgs, globals: &Globals) -> Result<(AgentOptions, Machine)> {
    let name: TargetName = name(&args.upstream)?.parse()?;
    anyhow::ensure!(
        args.cache.is_none() || args.peer_port != 0,
        "a cache needs a peer port; remove `peer_port = 0` or `cache`"
    );
    anyhow::ensure!(
        args.upload_rate.is_none_or(|rate| rate.0 >= UPLOAD_RATE_MIN),
        "`upload_rate` must be at least 256KiB; to upload nothing, set `peer_port = 0`"
    );
    anyhow::ensure!(
        args.forward_to_journal || args.journal_socket.is_none(),
        "`journal_socket` has no effect; add `forward_to_journal = true`, or remove it"
    );

    let cache_label = args.cache.map(|_| (CACHE_LABEL.to_owned(), true.to_string()));
    let info = TargetInfo {
        name,
        region: args.region,
        zone: args.zone,
        labels: args.labels.into_iter().chain(cache_label).collect(),
        address: args.address,
        ports: args.ports,
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        peer: None,
    };

    let data = args.upstream.data.clone().unwrap_or_else(|| default_data_dir("agent"));
    let TargetInfo { name, region, zone, labels, address, .. } = info.clone();
    let applicant = Applicant::Agent {
        name: name.to_string(),
        region: Some(region),
        zone: Some(zone),
        labels,
        address: Some(address),
    };

    let machine = machine(&args.upstream, globals, &data, applicant);
    let mut options = AgentOptions::new(info, data);
    options.reserve = args.reserve;
    options.peer_port = args.peer_port;
    options.upload_rate = args.upload_rate;
    options.cache = args.cache;
    options.patch_wait = args.patch_wait;
    if args.forward_to_journal {
        options.journal_socket = Some(args.journal_socket.unwrap_or_else(|| JOURNAL_SOCKET.into()));
    }
    options.service_data = args.service_data.unwrap_or(options.service_data);
    options.id_claims = args.id_claims.unwrap_or(options.id_claims);
    options.private_paths = globals
        .token_file
        .iter()
        .filter(|file| file.is_file())
        .cloned()
        .chain(["/etc/swell".into()])
        .collect();

    options.policy = policy(args.tuning)?;
    options.allow_unisolated = args.allow_unisolated;
    Ok((options, machine))
}

/// The `[policy]` of an agent's file.
fn policy(mut tuning: Tuning) -> Result<Policy> {
    let read =
        tuning.keys.remove("policy").map_or_else(|| Ok(Policy::default()), toml::Value::try_into);
    read.map_err(|error| {
        anyhow::anyhow!(
            "{}: [policy]: {}",
            tuning.file.display(),
            error.to_string().trim_end().replace('\n', " ")
        )
    })
}

/// The configuration of a gateway: its file, overridden by its flags.
pub fn gateway(args: GatewayArgs, globals: &Globals) -> Result<(GatewayConfig, Machine)> {
    let mut config = tuned(args.tuning)?;
    let data = args.upstream.data.clone().unwrap_or_else(|| default_data_dir("gateway"));
    super::private_folder(&data)?;
    config.name = name(&args.upstream)?;
    config.table_file.get_or_insert_with(|| data.join("routes"));
    if !args.listen.is_empty() {
        config.listeners = args
            .listen
            .into_iter()
            .map(|address| Listener { address, service: None, tls: false })
            .collect();
    }

    config.listeners.extend(args.https.into_iter().map(|address| Listener {
        address,
        service: None,
        tls: true,
    }));
    config.certificate_files =
        args.certs.into_iter().map(|(chain, key)| (chain.into(), key.into())).collect();
    config.redirects = !args.no_redirect;
    config.public_https_port = args.public_https_port;
    if !args.no_internal {
        config.internal = args.internal.or(Some(([0, 0, 0, 0], 30_000).into()));
    }
    config.access_log = args.access_log;
    config.data_dir = Some(data.clone());
    if let Some(service) = args.service {
        for listener in config.listeners.iter_mut() {
            listener.service = Some(service.clone());
        }
    }

    args.hosts
        .iter()
        .try_for_each(|(host, service)| config.hosts.name(host, service))
        .map_err(anyhow::Error::msg)?;
    for domain in &args.domains {
        config.hosts.allow(domain).map_err(anyhow::Error::msg)?;
    }
    config.hosts.environments.extend(args.environments);
    config.hosts.all_environments = args.all_envs;
    config.admin = args.admin.or(config.admin);
    config.region = args.region.unwrap_or(config.region);
    config.zone = args.zone.unwrap_or(config.zone);

    let machine =
        machine(&args.upstream, globals, &data, Applicant::Gateway { name: config.name.clone() });
    Ok((config, machine))
}

/// A gateway's configuration from the settings that have no flag.
fn tuned(tuning: Tuning) -> Result<GatewayConfig> {
    let read = tuning.keys.try_into::<GatewayConfig>();
    read.map_err(|error| {
        anyhow::anyhow!(
            "{}: {}",
            tuning.file.display(),
            error.to_string().trim_end().replace('\n', " ")
        )
    })
}

fn name(upstream: &Upstream) -> Result<String> {
    upstream.name.clone().map_or_else(host_name, Ok)
}

fn host_name() -> Result<String> {
    let name = nix::unistd::gethostname()
        .context("failed to read this machine's host name; name it with --name")?;
    Ok(name.to_string_lossy().to_lowercase())
}

fn machine(upstream: &Upstream, globals: &Globals, data: &Path, applicant: Applicant) -> Machine {
    let Upstream { join, servers, .. } = upstream.clone();
    Machine {
        data: data.to_owned(),
        applicant,
        join,
        token_file: globals.token_file.clone(),
        servers,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_cli::roles::GATEWAY_TABLES;

    use super::*;

    fn tuning(text: &str) -> Tuning {
        Tuning { file: "/etc/swell/gateway.toml".into(), keys: text.parse().unwrap() }
    }

    #[test]
    fn every_gateway_setting_is_accepted_in_its_file() {
        let known = serde_json::to_value(GatewayConfig::default()).unwrap();
        let by_flag = ["name", "region", "zone", "admin"];
        let missing = known.as_object().unwrap().keys().find(|key| {
            let key = key.as_str();
            !by_flag.contains(&key) && !GATEWAY_TABLES.contains(&key)
        });
        assert_eq!(missing, None, "add it to GATEWAY_TABLES and to config/gateway.toml");
    }

    #[test]
    fn gateway_example_shows_every_limit_with_its_default() {
        let path =
            Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("config/gateway.toml");
        let text = std::fs::read_to_string(path).unwrap();
        let limits = text.split_once("#[limits]\n").unwrap().1;
        let settings = limits
            .lines()
            .filter_map(|line| line.strip_prefix('#'))
            .filter(|line| line.starts_with(char::is_lowercase));
        let table = format!(
            "trust_forwarded = false\n[limits]\n{}",
            settings.collect::<Vec<_>>().join("\n")
        );
        let shown: toml::Table = table.parse().unwrap();
        let read = tuned(tuning(&table)).unwrap();
        let default = GatewayConfig::default();
        let default = serde_json::to_value(default).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), default);

        let bounds: Vec<&String> =
            default["limits"].as_object().map(|bounds| bounds.keys().collect()).unwrap();
        let missing: Vec<_> = bounds
            .into_iter()
            .filter(|bound| shown["limits"].get(bound.as_str()).is_none())
            .collect();
        assert!(missing.is_empty(), "config/gateway.toml must show {missing:?}");
    }

    #[test]
    fn agent_example_shows_a_policy_and_misspelled_one_is_refused() {
        let path =
            Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("config/agent.toml");
        let text = std::fs::read_to_string(path).unwrap();
        let settings = text
            .lines()
            .filter_map(|line| line.strip_prefix('#'))
            .filter(|line| !line.starts_with(' '));
        assert_ne!(
            policy(tuning(&settings.collect::<Vec<_>>().join("\n"))).unwrap(),
            Policy::default()
        );
        let said = policy(tuning("[policy.grant.shop]\nuser = ['shop']")).unwrap_err().to_string();
        assert!(said.contains("unknown field `user`") && said.contains("grant.shop"), "{said}");
    }

    #[test]
    fn wrong_gateway_setting_is_refused_with_file_and_key() {
        let said = |text: &str| tuned(tuning(text)).unwrap_err().to_string();
        let wrong = said("[limits]\nidle_timeout = 3");
        assert!(
            wrong.starts_with("/etc/swell/gateway.toml: ")
                && wrong.contains("`limits.idle_timeout`"),
            "{wrong}"
        );
        assert!(
            said("[limits]\nconections_max = 3")
                .contains("unknown field `conections_max`, expected one of")
        );
    }
}
