//! Reads Heroku's `heroku.yml` and `app.json`.

use super::{Declared, Setting, set_once};
use crate::{
    formats::node::Node,
    project::Project,
    text::{matches, parent},
};

/// The keys of `app.json` that only describe the project to people.
const DESCRIPTIONS: [&str; 6] =
    ["name", "description", "keywords", "website", "repository", "logo"];

pub fn read_manifest(project: &Project<'_>, file: &Node, declared: &mut Declared) {
    let web = &file["build"]["docker"]["web"];
    let dockerfile = web.get("dockerfile").unwrap_or(web);
    if declared.build.is_none() && !dockerfile.is_null() {
        let config = &file["build"]["config"];
        declared.take_build(project, [dockerfile, &Node::default(), &web["target"], config]);
        // Heroku builds in the Dockerfile's own directory.
        if let Some(build) = &mut declared.build {
            build.context = parent(&build.path).to_owned();
        }
    }
    declared.has_no_image = declared.build.is_none() && !file["build"]["languages"].is_null();
    if take_line(&file["release"], |line| set_once(&mut declared.release, line.to_owned())) {
        file["release"]["image"].convert(|image| (image == "web").then_some(()));
    }
    for (name, process) in file["run"].entries() {
        let has_own_image = name != "web" && !file["build"]["docker"][name].is_null();
        if has_own_image {
            declared.left_out.push((name.to_owned(), "heroku.yml builds it apart".to_owned()));
        } else if take_line(process, |line| declared.add_process(name, line)) {
            process["image"].convert(|image| (image == "web").then_some(()));
        }
    }
    read_addons(&file["setup"]["addons"], declared);
}

/// Offers the command line of `process` to `take`, and returns whether that took it.
fn take_line(process: &Node, take: impl FnOnce(&str) -> Option<()>) -> bool {
    let command = process.get("command").unwrap_or(process);
    let line = command.text().map_or(command.texts().join(" "), str::to_owned);
    let is_taken = !line.is_empty() && take(&line).is_some();
    if is_taken {
        command.mark();
    }
    is_taken
}

pub fn read_app(_: &Project<'_>, file: &Node, declared: &mut Declared) {
    DESCRIPTIONS.iter().for_each(|key| file[key].mark());
    read_addons(&file["addons"], declared);
    for (name, entry) in file["env"].entries() {
        let setting = match entry.text().or(entry["value"].text()) {
            Some(value) => Setting::Value(value.to_owned()),
            None if entry["generator"].text() == Some("secret") => Setting::Generated,
            None if entry["required"].text() == Some("false") => Setting::Optional,
            None => Setting::Secret,
        };
        if declared.add_variable(name, setting).is_some() {
            entry.mark();
        }
    }
    if !file["scripts"]["postdeploy"].is_null() {
        file["scripts"]["postdeploy"].mark();
        let advice = "unless the application does that itself, start it once with `swell run`";
        declared.unused.push(format!("app.json: scripts.postdeploy; {advice}"));
    }
}

fn read_addons(addons: &Node, declared: &mut Declared) {
    for addon in addons.items() {
        let plan = addon.text().or(addon["plan"].text()).unwrap_or_default();
        let (image, variable) = match plan {
            _ if matches("^heroku-postgresql", plan) => ("postgres", "DATABASE_URL"),
            _ if matches("^heroku-redis", plan) => ("redis", "REDIS_URL"),
            _ => continue,
        };
        declared.add_store(image);
        declared.add_variable(variable, Setting::OfStores);
        addon.mark();
    }
}
