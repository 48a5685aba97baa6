//! Reads `fly.toml`.

use super::{Declared, Setting, each};
use crate::{formats::node::Node, project::Project, render::string, text::capture};

pub fn read(project: &Project<'_>, file: &Node, declared: &mut Declared) {
    file["app"].mark();
    let build = &file["build"];
    let keys = [&build["dockerfile"], &build["context"], &build["build-target"], &build["args"]];
    if build["image"].is_null() && build["builder"].is_null() {
        declared.take_build(project, keys);
    }
    declared.take_release(&file["deploy"]["release_command"]);
    for (name, value) in file["env"].entries() {
        value.convert(|text| declared.add_variable(name, Setting::Value(text.to_owned())));
    }
    for mount in each(&file["mounts"]) {
        if mount["destination"].convert(|path| declared.keep(path)).is_some() {
            mount["source"].mark();
        }
    }
    let signals = r"\ASIG(TERM|INT|QUIT|USR1|USR2|KILL)\z";
    let signal = file["kill_signal"].convert(|text| capture(signals, text));
    declared.other.extend(signal.map(|signal| ("stop.signal", string(&signal))));

    let service = web_service(file);
    let web = service.and_then(|it| it["processes"].items().first()?.text()).unwrap_or("app");
    for (name, line) in file["processes"].entries() {
        let name = if name == web { "web" } else { name };
        line.convert(|line| declared.add_process(name, line));
    }
    match service {
        Some(service) => read_service(service, file, declared),
        None => declared.closed = Some("fly.toml publishes no HTTP service".to_owned()),
    }
}

/// The section that publishes a port for HTTP.
fn web_service(file: &Node) -> Option<&Node> {
    let is_http = |port: &Node| port["handlers"].texts().contains(&"http");
    let is_web = |service: &&Node| each(&service["ports"]).iter().any(is_http);
    file.get("http_service").or(each(&file["services"]).iter().find(is_web))
}

fn read_service(service: &Node, file: &Node, declared: &mut Declared) {
    declared.take_port(&service["internal_port"]);
    service["processes"].mark();
    service["protocol"].mark();
    for port in each(&service["ports"]) {
        port["port"].convert(|number| ["80", "443"].contains(&number).then(|| port.mark()));
    }
    let named = file["checks"].entries().map(|(_, check)| check);
    for check in each(&service["checks"]).iter().chain(each(&service["http_checks"])).chain(named) {
        let is_first = declared.health_path.is_none();
        declared.take_health_path(&check["path"]);
        if is_first && declared.health_path.is_some() {
            declared.probes_without_domain = check["headers"]["Host"].is_null();
        }
    }
}
