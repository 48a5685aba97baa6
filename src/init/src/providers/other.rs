//! The draft for a project that no provider recognizes. It is a form to fill in.

use crate::{
    draft::Draft,
    project::Project,
    providers::app::{App, COPY_ALL},
    text::words,
};

/// Files that show a project in a subdirectory.
const MARKERS: [&str; 10] = [
    "Dockerfile",
    "package.json",
    "manage.py",
    "requirements.txt",
    "pyproject.toml",
    "Gemfile",
    "composer.json",
    "go.mod",
    "Cargo.toml",
    "pom.xml",
];

/// Describes `project` from its Makefile and its Procfile, if it has them.
pub fn draft(project: &Project<'_>) -> Draft {
    let declared = crate::declared::Declared::of(project);
    let has_processes = !declared.processes.is_empty();
    let mut app = if has_processes {
        App::new(project, "application", &declared.origins[0])
    } else {
        App::new(project, "unknown", "no known file")
    };
    if project.has("Makefile") {
        app.draft.origin = "Makefile".to_owned();
        app.run("make");
    }
    app.package(COPY_ALL);

    let children = Vec::from_iter(project.children_with(&MARKERS)).join(", ");
    if !children.is_empty() {
        app.draft.check(format!("run `swell init` in the application's directory: {children}"));
    }
    if !has_processes {
        app.draft.is_form = true;
        app.web.command = words("bin/app");
        app.draft.check(
            "service.web.command: name the program that serves your users; it must listen on the \
             port in the variable PORT",
        );
    }
    app.finish()
}

/// Reads the code of a language that has no provider, so that its variables and its stores are
/// found. False if the project is in none of them.
pub(super) fn habits(app: &mut App<'_>) -> bool {
    let manifests = app.project.find(r"^(mix\.exs|([\w.-]+/)?[\w.-]+\.[cf]sproj)$");
    if manifests.is_empty() {
        return false;
    }
    app.dependencies = app.project.read_all(&manifests);
    // Elixir's other settings are fixed when it is compiled.
    app.code = app.project.code(r"\.(ex|[cf]s)$|(^|/)(runtime|releases|prod)\.exs$");
    true
}
