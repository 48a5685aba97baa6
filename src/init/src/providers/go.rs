//! Go modules.

use std::collections::BTreeSet;

use super::{Miss, Outcome};
use crate::{
    project::Project,
    providers::app::{App, COPY_ALL},
    text::{capture, file_name, matches, parent},
    versions::Language,
};

const GO: Language = Language {
    tool: "go|golang",
    version_files: &[".go-version"],
    ask: &["go", "version"],
    installer: None,
    known: &["1.25", "1.26"],
};

/// Builds the module's programs into `bin/`, beside the files that they may read.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let mut app = App::new(project, "Go", "go.mod");
    if !habits(&mut app) {
        return Err(Miss::Absent);
    }
    let is_main = |path: &&str| matches(r"^func main\(\)", &project.read(path));
    let mains = project.find(r"^[\w/-]+\.go$").into_iter().filter(is_main);
    let mut folders = Vec::from_iter(BTreeSet::from_iter(mains.map(parent)));
    folders.sort_by_key(|it| (!it.is_empty(), !matches("(server|web|api|app)$", it)));
    let Some(first) = folders.first() else {
        return Err(Miss::Unusable("go.mod: the module has no program".to_owned()));
    };

    let module = &project.read("go.mod");
    let pin = capture(r"^toolchain go(\d[\d.]*)", module);
    let ranges =
        Vec::from_iter(capture(r"^go (\d[\d.]*)", module).map(|least| format!(">={least}")));
    app.use_image(GO.choose(project, pin, &ranges).map(|version| format!("golang:{version}")));
    app.run("export GOMODCACHE=$XDG_CACHE_HOME/go GOFLAGS='-modcacherw -buildvcs=false'");
    let built = if project.has("Procfile") { &folders[..] } else { &folders[..1] };
    let packages: Vec<String> = built.iter().map(|folder| format!("./{folder}")).collect();
    app.run(format!("go build -o bin/ {}", packages.join(" ")));
    app.draft.build.cache_key = project.locate("go.mod");
    app.draft.build.test = Some("go test ./...".to_owned());
    app.package(COPY_ALL);

    let name = capture(r"^module +(?:\S*?/)??([\w.-]+)(?:/v\d+)?$", module).unwrap_or("app".into());
    let program = if first.is_empty() { &name } else { file_name(first) };
    if folders.len() > 1 && app.declared_web().is_none() {
        app.draft
            .check(format!("the module has several programs; {program} is taken for the server"));
    }
    app.web.command = vec![format!("bin/{program}")];
    app.web.path.push("bin".to_owned());
    app.listen_as_coded();
    Ok(app.finish())
}

/// Reads the module's code and dependencies. False if the application is not in Go.
pub(super) fn habits(app: &mut App<'_>) -> bool {
    if !app.project.has("go.mod") {
        return false;
    }
    app.code = app.project.code(r"\.go$");
    let module = app.project.read("go.mod");
    app.dependencies = module.lines().filter(|line| !line.ends_with("// indirect")).collect();
    if app.depends_on("gin-gonic/gin") {
        app.web.set("GIN_MODE", "release");
    }
    true
}
