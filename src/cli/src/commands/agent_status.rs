//! `swell agent --status`: asks the agent on this machine what it runs. It calls no server.

use std::{
    fs::File,
    io::{self, BufReader},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

use serde_json::Value;

use super::or_dash;
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    output::{info, table},
    roles::{AgentArgs, default_data_dir},
};
use swell_client::Answer;
use swell_records::fleet::observation::InstanceObserved;
use swell_system::files::short_path;
use swell_wire::fleet::local_status::{LocalStatus, SOCKET};

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Runs `swell agent --status`.
pub fn run(context: &Context, args: &AgentArgs) -> Result<Exit> {
    let data = args.upstream.data.clone().unwrap_or_else(|| default_data_dir("agent"));
    let value = ask(&data).map_err(|error| {
        let detail = format!("no agent answers in {}: {error}", data.display());
        Failure::new(Exit::Unreachable, "unreachable", detail).hint(
            "run this as root, and check `systemctl status swell-agent`; instances outlive the agent",
        )
    })?;

    let Answer { view: status, value } = Answer::<LocalStatus>::read(value)?;
    context.output.result(&value, || text(context, &status))?;
    Ok(Exit::Done)
}

fn ask(data: &Path) -> io::Result<Value> {
    let folder = File::open(data)?;
    let stream = UnixStream::connect(short_path(&folder, SOCKET))?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    Ok(serde_json::from_reader(BufReader::new(stream))?)
}

fn text(context: &Context, status: &LocalStatus) -> String {
    let server = status.server.as_deref().unwrap_or("not connected; instances keep running");
    let mut out = info([("target", status.target.to_string()), ("server", server.to_owned())]);

    let header = ["RELEASE", "ENVIRONMENT", "SERVICE", "STATE", "PORTS", "RESTARTS"];
    let instances = status.deployments.iter().flat_map(|report| &report.instances);
    out += "\n";
    out += &table(header, instances.map(|instance| row(context, instance)), "nothing runs here");

    for report in status.deployments.iter().filter(|report| report.progress.is_failing()) {
        if let Some(failure) = &report.failure {
            out += &format!("\n{}: {}\n", report.deployment_id(), failure.reason);
        }
    }
    out
}

fn row(context: &Context, instance: &InstanceObserved) -> [String; 6] {
    let ports = Vec::from_iter(instance.ports.iter().map(|(name, port)| format!("{name}={port}")));
    [
        instance.release.to_string(),
        instance.environment.to_string(),
        instance.service.to_string(),
        context.output.state(instance.state.name()),
        or_dash(Some(ports.join(" "))),
        instance.restarts.to_string(),
    ]
}
