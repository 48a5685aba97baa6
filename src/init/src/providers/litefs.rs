//! Takes LiteFS out of an image that was made for Fly. It needs FUSE, and only copies a SQLite file
//! between machines. One instance with a data directory needs neither.

use super::app::App;
use crate::{
    data, formats, procfile,
    text::{capture, matches, regex},
};

/// Runs the commands that LiteFS would start, if the image's command `line` starts LiteFS.
pub fn replace(app: &mut App<'_>, line: &str) {
    if matches(r"\blitefs mount\b", line) && run_directly(app, line).is_none() {
        app.draft.check_first(
            "IT WILL NOT START: the image runs LiteFS, which needs FUSE; write the commands that \
             LiteFS would start into `command`, and keep the database's directory in `data`",
        );
    }
}

fn run_directly(app: &mut App<'_>, line: &str) -> Option<()> {
    let path = app.project.find(r"(^|/)litefs\.yml$").into_iter().next()?;
    let file = formats::read_data(path, &app.project.read(path)).ok()?;
    let folder = expand(app, file["fuse"]["dir"].text()?);
    let target = expand(app, file["proxy"]["target"].text().unwrap_or_default());

    let listed = file["exec"].items().iter().filter_map(|item| item["cmd"].text());
    let mut commands = Vec::from_iter(listed.chain(file["exec"].text()).map(str::to_owned));
    if let Some(own) = capture(r"\blitefs mount -- (.+)", line) {
        commands = vec![own];
    }
    let server = commands.pop()?;
    if !data::can_be_mounted(&folder) {
        return None;
    }
    commands.push(format!("exec {server}"));

    let script = commands.join(" && ");
    app.web.command = procfile::command_of_line(&mut app.draft, &mut app.web, &script);
    app.web.keep(&folder);
    app.migration.clear();
    if let Some(port) = capture(r":([1-9]\d*)\z", &target).and_then(|port| port.parse().ok()) {
        app.declared.port = Some(port);
    }
    app.draft.check(format!("service.web runs the commands of {path} without LiteFS"));
    Some(())
}

fn expand(app: &App<'_>, text: &str) -> String {
    let value = |found: &regex::Captures<'_>| app.value_of(&found[1]).unwrap_or("$").to_owned();
    regex(r"\$\{(\w+)\}").replace_all(text, value).into_owned()
}
