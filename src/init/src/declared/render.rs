//! Reads `render.yaml`. Its first web service is the application. Workers count if they are built
//! from the same source.

use super::{Declared, Setting};
use crate::{formats::node::Node, project::Project};

/// The keys that say what a service is built from.
const SOURCE: [&str; 7] =
    ["runtime", "env", "rootDir", "dockerfilePath", "dockerContext", "image", "repo"];

pub fn read(project: &Project<'_>, file: &Node, declared: &mut Declared) {
    let services = file["services"].items();
    let is_here = |it: &&Node| matches!(it["rootDir"].text(), None | Some("." | "./"));
    let of_type = |kind| services.iter().filter(is_here).find(|it| it["type"].text() == Some(kind));
    let Some(main) = of_type("web").or(of_type("pserv")) else { return };
    if main["type"].text() == Some("pserv") || !main["ipAllowList"].is_null() {
        declared.closed = Some("render.yaml does not publish it to everybody".to_owned());
    }
    for database in file["databases"].items() {
        let version = database["postgresMajorVersion"].convert(|it| it.parse::<u8>().ok());
        declared.add_store(&version.map_or("postgres".to_owned(), |it| format!("postgres:{it}")));
        database["name"].mark();
    }

    read_web(project, main, declared);
    read_variables(main, file, declared);
    for service in services.iter().filter(|it| !std::ptr::eq(*it, main)) {
        read_other(service, main, file, declared);
    }
}

fn read_web(project: &Project<'_>, web: &Node, declared: &mut Declared) {
    ["type", "name", "runtime", "env"].iter().for_each(|key| web[key].mark());
    if web["runtime"].text().or(web["env"].text()) == Some("docker") {
        let none = Node::default();
        declared.take_build(project, [&web["dockerfilePath"], &web["dockerContext"], &none, &none]);
    }
    command(web).convert(|line| declared.add_process("web", line));
    declared.take_release(&web["preDeployCommand"]);
    declared.take_health_path(&web["healthCheckPath"]);
    web["disk"]["mountPath"].convert(|path| declared.keep(path));
}

fn command(service: &Node) -> &Node {
    service.get("dockerCommand").unwrap_or(&service["startCommand"])
}

fn read_other(service: &Node, main: &Node, file: &Node, declared: &mut Declared) {
    let name = service["name"].text().unwrap_or_default();
    let kind = service["type"].text().unwrap_or_default();
    let is_worker = kind == "worker" && SOURCE.iter().all(|key| service[key] == main[key]);
    if ["redis", "keyvalue"].contains(&kind) {
        declared.add_store("redis");
    } else if is_worker && command(service).convert(|it| declared.add_process(name, it)).is_some() {
        SOURCE.iter().for_each(|key| service[key].mark());
        read_variables(service, file, declared);
    } else {
        let why = "of render.yaml, only one web service and its workers are converted";
        declared.left_out.push((name.to_owned(), why.to_owned()));
        service.mark();
    }
    service["name"].mark();
    service["type"].mark();
}

fn read_variables(service: &Node, file: &Node, declared: &mut Declared) {
    for item in service["envVars"].items() {
        let is_named =
            |group: &&Node| !group["name"].is_null() && group["name"] == item["fromGroup"];
        if let Some(group) = file["envVarGroups"].items().iter().find(is_named) {
            group["envVars"].items().iter().for_each(|item| read_variable(item, declared));
            group["name"].mark();
            item.mark();
        } else {
            read_variable(item, declared);
        }
    }
}

fn read_variable(item: &Node, declared: &mut Declared) {
    let of_store = |image: &str, source: &Node| {
        Some(Setting::OfStore(image.to_owned(), source["property"].text()?.to_owned()))
    };
    let setting = if let Some(value) = item["value"].text() {
        Some(Setting::Value(value.to_owned()))
    } else if item["generateValue"].is_true() {
        Some(Setting::Generated)
    } else if item["sync"].text() == Some("false") {
        Some(Setting::Secret)
    } else if matches!(item["fromService"]["type"].text(), Some("redis" | "keyvalue")) {
        of_store("redis", &item["fromService"])
    } else {
        of_store("postgres", &item["fromDatabase"])
    };
    if let Some(name) = item["key"].text()
        && setting.and_then(|setting| declared.add_variable(name, setting)).is_some()
    {
        item.mark();
    }
}
