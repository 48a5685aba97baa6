//! Reads the file of Kamal. It runs no Ruby, so a value with a template is not taken.

use super::{Declared, Setting, is_template};
use crate::{formats::node::Node, project::Project, text::matches};

/// The variables with which an application reaches its stores.
const OF_STORES: &str =
    "^(DB|DATABASE|POSTGRES|MYSQL|REDIS)_(URL|HOST|PORT|USER\\w*|\\w*PASSWORD)$";

pub fn read(project: &Project<'_>, file: &Node, declared: &mut Declared) {
    file["service"].mark();
    let builder = &file["builder"];
    let keys = [&builder["dockerfile"], &builder["context"], &builder["target"], &builder["args"]];
    declared.take_build(project, keys);
    declared.take_port(&file["proxy"]["app_port"]);
    declared.take_health_path(&file["proxy"]["healthcheck"]["path"]);
    read_roles(file, declared);
    for volume in file["volumes"].items() {
        volume.convert(|text| declared.keep(text.split(':').nth(1)?));
    }

    let known_stores = declared.stores.len();
    for (name, accessory) in file["accessories"].entries() {
        if accessory["image"].convert(|image| declared.add_store(image)).is_none() {
            let why = "of Kamal's accessories, only databases and Redis are converted";
            declared.left_out.push((name.to_owned(), why.to_owned()));
            accessory.mark();
        }
    }
    read_variables(&file["env"], declared.stores.len() > known_stores, declared);
}

fn read_roles(file: &Node, declared: &mut Declared) {
    let web = file["primary_role"].convert(|name| Some(name.to_owned())).unwrap_or("web".into());
    for (name, role) in file["servers"].entries() {
        let name = if name == web { "web" } else { name };
        role["cmd"].convert(|line| {
            if is_template(line) { None } else { declared.add_process(name, line) }
        });
    }

    let role = &file["servers"][&web];
    let has_labels = !file["labels"].is_null() || !role["labels"].is_null();
    if role["proxy"].text() == Some("false") {
        declared.closed = Some("config/deploy.yml puts no proxy in front of it".to_owned());
    } else if has_labels || !file["proxy"]["basic_auth"].is_null() {
        declared.closed = Some("the proxy's rules in config/deploy.yml are not converted".into());
    }
}

fn read_variables(env: &Node, has_stores: bool, declared: &mut Declared) {
    let mut add = |name: &str, setting: Setting| {
        let is_of_stores = has_stores && matches(OF_STORES, name);
        declared.add_variable(name, if is_of_stores { Setting::OfStores } else { setting })
    };
    for (name, value) in env.get("clear").unwrap_or(env).entries() {
        let plain = |text: &str| (!is_template(text)).then(|| Setting::Value(text.to_owned()));
        value.convert(|text| add(name, plain(text)?));
    }
    for secret in env["secret"].items() {
        secret.convert(|text| add(text.split(':').next()?, Setting::Secret));
    }
}
