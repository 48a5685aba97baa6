//! Python projects: their package manager, their version, and the server for their framework.

mod django;

use super::{Miss, Outcome, node};
use crate::{
    project::Project,
    providers::app::{App, COPY_ALL, NO_WORKER},
    text::{capture, captures, matches, parent, quote, regex, words},
    versions::Language,
};

/// The files that list a project's dependencies, as a pattern.
pub const FILES: &str = r"^(requirements\.txt|pyproject\.toml|Pipfile)$";
const REQUIREMENTS: [&str; 5] = [
    "requirements/production.txt",
    "requirements/prod.txt",
    "requirements-prod.txt",
    "requirements.txt",
    "requirements/base.txt",
];
const MANIFESTS: [&str; 4] = ["pyproject.toml", "Pipfile", "setup.py", "manage.py"];

const PYTHON: Language = Language {
    tool: "python",
    version_files: &[".python-version", "runtime.txt"],
    ask: &["python3", "--version"],
    installer: Some(&["python3", "-m", "ensurepip", "--version"]),
    known: &["3.13", "3.14", "3.12", "3.11", "3.10", "3.9", "3.8"],
};

/// Makes scripts find their interpreter in `PATH`, because the build's path may not exist later.
const MAKE_RELOCATABLE: &str = "grep -lI '^#!.*/.venv/bin/python' .venv/bin/* | xargs -r sed -i '1s|.*|#!/usr/bin/env python|'";

/// A script for Flask-SQLAlchemy. Before version 3, the extension's entry only refers to `db`.
const CREATE_MISSING_TABLES: &str = "import os, flask.cli; \
    app = flask.cli.ScriptInfo(os.environ['FLASK_APP']).load_app(); app.app_context().push(); \
    db = app.extensions['sqlalchemy']; getattr(db, 'db', db).create_all()";

/// Installs the project into `.venv`, and serves it with its framework's usual server.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let origin = manifest(project).ok_or(Miss::Absent)?;
    let mut app = App::new(project, "Python", origin);
    let extras = describe(&mut app);
    check_werkzeug(&mut app);
    let has_no_server = app.web.command.is_empty() && app.declared.processes.is_empty();
    let is_site = has_no_server && is_mkdocs_site(project);
    if has_no_server && !is_site {
        let others = ["package.json", "go.mod", "Cargo.toml", "pom.xml", "index.html"];
        if project.first_of(&others).is_some() {
            return Err(Miss::Unusable(format!("{origin}: found no web application in Python")));
        }
        guess_script(&mut app);
    }

    let version = PYTHON.choose(project, pin(project), &ranges(&app));
    app.use_image(version.map(|version| format!("python:{version}")));
    let steps = std::mem::take(&mut app.draft.build.run);
    node::build_assets(&mut app);
    install(&mut app, &extras);
    app.draft.build.run.extend(steps);
    if is_site {
        app.draft.kind = "MkDocs".to_owned();
        app.run("mkdocs build --site-dir site");
        return Ok(app.finish_as_site("site", false));
    }
    app.package(MAKE_RELOCATABLE);
    app.package(COPY_ALL);
    app.web.path.push(".venv/bin".to_owned());
    app.web.set("PYTHONUNBUFFERED", "1");
    Ok(app.finish())
}

/// Adds what the framework suggests to an application in an image. False if it is not in Python.
pub(super) fn habits(app: &mut App<'_>) -> bool {
    let is_python = manifest(&app.project).is_some();
    if is_python {
        describe(app);
        check_werkzeug(app);
    }
    is_python
}

/// These versions of Flask accept any Werkzeug, and fail to import with version 3.
fn check_werkzeug(app: &mut App<'_>) {
    let is_old = matches(r"(?i)^flask *== *2\.([01]\.|2\.[0-4]\b)", &app.dependencies);
    if is_old && !app.depends_on("werkzeug") {
        app.draft.check_code("this Flask does not start with Werkzeug 3: require `werkzeug<3`");
    }
}

/// Whether the project installs MkDocs for a site, and not just for a library's manual.
fn is_mkdocs_site(project: &Project<'_>) -> bool {
    project.has("mkdocs.yml") && matches("^mkdocs", &project.read("requirements.txt"))
}

fn manifest(project: &Project<'_>) -> Option<&'static str> {
    project.first_of(&REQUIREMENTS).or(project.first_of(&MANIFESTS))
}

/// Finds the framework, its command and its migration. Returns the packages that the command needs
/// and the project does not list.
fn describe(app: &mut App<'_>) -> Vec<&'static str> {
    let project = app.project.clone();
    app.code = project.code(r"\.py$");
    let lists = project.find(r"(^|/)(requirements(/\w+|-prod)?\.txt|pyproject\.toml|Pipfile)$");
    app.dependencies = regex("#.*").replace_all(&project.read_all(&lists), "").into_owned();

    let mut needed = Vec::new();
    if !django::describe(app, &mut needed) {
        find_server(app);
        find_migration(app);
    }
    find_workers(app);
    // Gateways have no fixed address, and their headers tell the scheme and the client. Without
    // this, gunicorn and uvicorn take HTTPS for HTTP.
    app.web.set("FORWARDED_ALLOW_IPS", "*");
    if app.depends_on("rq") {
        app.implied.push("RQ_REDIS_URL");
    }

    let line = app.declared_web().unwrap_or(app.web.command.join(" "));
    needed.extend(["gunicorn", "uvicorn"].into_iter().filter(|server| line.contains(server)));
    needed.retain(|package| !app.depends_on(package));
    needed
}

/// The command that serves a WSGI application.
fn gunicorn(application: &str, workers: u32) -> Vec<String> {
    let sizes = format!("--workers {workers} --threads {}", 8 / workers);
    words(&format!("gunicorn --bind ${{address}}:${{port.http}} {sizes} {application}"))
}

fn find_server(app: &mut App<'_>) {
    let assigned = |call: &str| format!(r"^(\w+)(?:: *[\w.]+)? *= *(?:\w+\.)?(?:{call})\(");
    let factory = assigned("create_app|get_app|get_application|make_app");
    let is_asgi = app.depends_on("fastapi|starlette|litestar|quart") && !app.depends_on("flask");

    let object = find_object(app, &assigned("FastAPI|Starlette|Litestar|Quart"));
    if let Some(object) = object.or_else(|| if is_asgi { find_object(app, &factory) } else { None })
    {
        app.draft.kind = if app.code.contains("FastAPI") { "FastAPI" } else { "ASGI" }.to_owned();
        let options = "--host ${address} --port ${port.http}";
        app.web.command = words(&format!("uvicorn {options} {object}"));
        return;
    }

    let object = find_object(app, &assigned("Flask|Bottle")).or_else(|| find_object(app, &factory));
    let function = || Some(format!("{}()", find_object(app, r"^def (create_app)\(")?));
    if let Some(object) = object.or_else(function) {
        app.draft.kind = if app.code.contains("Flask") { "Flask" } else { "WSGI" }.to_owned();
        // Such an application was written for one process, and may keep its state or a random key
        // in memory.
        app.web.command = gunicorn(&object, 1);
        create_tables(app, &object);
        if app.is_scripted() && app.depends_on("flask") {
            app.web.set("FLASK_APP", object);
        }
    } else if app.depends_on("streamlit") {
        let imports = |path: &&str| app.project.read(path).contains("import streamlit");
        let Some(page) = app.project.find(r"\.py$").into_iter().find(imports) else { return };
        app.draft.kind = "Streamlit".to_owned();
        app.web.command = words("streamlit run --server.port ${port.http} --server.headless true");
        app.web.command.push(crate::text::literal(page));
        app.web.other.insert("proxy.affinity", "true".to_owned());
    }
}

/// Lets a task create the tables, if only a start as a script would. A server imports the file.
fn create_tables(app: &mut App<'_>, object: &str) {
    let Some((module, name)) = object.split_once(':') else { return };
    let text = app.project.read(&format!("{}.py", module.replace('.', "/")));
    let Some((_, as_script)) = text.split_once("\nif __name__") else { return };
    let call = capture(r"^\s+(\w+\.create_all|init_db|create_tables)\(\)", as_script);
    if let Some(call) = call
        && !name.ends_with(')')
        && app.depends_on("flask")
        && !matches(r"(?i)drop[_ ](all|table)|executescript", &app.code)
    {
        let script = format!("import {module} as m; m.{name}.app_context().push(); m.{call}()");
        app.migration = vec!["python".to_owned(), "-c".to_owned(), script];
    }
}

/// Finds the shallowest file in which `pattern` matches, and returns `MODULE:GROUP`.
fn find_object(app: &mut App<'_>, pattern: &str) -> Option<String> {
    let project = app.project.clone();
    let defines = |path: &'_ str| Some((path.to_owned(), capture(pattern, &project.read(path))?));
    let (path, name) = project.find(r"^[\w/-]+\.py$").into_iter().find_map(defines)?;

    let root = import_root(&project, &path);
    import_from(app, &root);
    let module = path[root.len()..].trim_start_matches('/').trim_end_matches(".py");
    Some(format!("{}:{name}", module.trim_end_matches("/__init__").replace('/', ".")))
}

/// The directory from which the file `path` is meant to be imported.
fn import_root(project: &Project<'_>, path: &str) -> String {
    let mut folder = parent(path);
    while !folder.is_empty() {
        let is_package = project.has(&format!("{folder}/__init__.py"));
        let has_manifest = project.enter(folder).is_some_and(|it| manifest(&it).is_some());
        let is_imported = || project.read(path).contains("from src");
        if !is_package && (has_manifest || folder.ends_with("src") && !is_imported()) {
            break;
        }
        folder = parent(folder);
    }
    folder.to_owned()
}

/// Lets every program of the project import from `folder`.
fn import_from(app: &mut App<'_>, folder: &str) {
    if app.is_scripted() {
        let path = if folder.is_empty() { ".".to_owned() } else { format!(".:{folder}") };
        app.web.set("PYTHONPATH", path);
    }
}

fn find_migration(app: &mut App<'_>) {
    let project = &app.project;
    let has_versions = !project.find(r"/versions/[^_/][^/]*\.py$").is_empty();
    if let Some(script) = project.first_of(&["prestart.sh", "scripts/prestart.sh"]) {
        app.migration = words(&format!("bash {script}"));
    } else if has_versions && app.depends_on("flask[-_]migrate") {
        app.migration = words("flask db upgrade");
    } else if has_versions && project.has("alembic.ini") {
        app.migration = words("alembic upgrade head");
    } else if has_versions {
        app.draft
            .check("the project has migrations, but no command for them was found: add a task");
    } else if app.migration.is_empty() {
        replace_setup_command(app);
    }
}

/// Creates the tables that a person would create with one of Flask's commands. That command itself
/// is never run, because it may also drop tables or add sample rows.
fn replace_setup_command(app: &mut App<'_>) {
    let has_command = matches(r"^\s*@(\w+\.cli|click)\.command", &app.code);
    if !has_command || !matches(r"\.(create_all|executescript)\(", &app.code) {
        return;
    }
    if app.web.has_variable("FLASK_APP") && app.code.contains("SQLAlchemy(") {
        app.migration = ["python", "-c", CREATE_MISSING_TABLES].map(str::to_owned).to_vec();
        app.draft.check("task.migrate creates missing tables, and never changes existing ones");
    } else {
        app.draft.check(
            "NOTHING CREATES THE TABLES: add a task with the project's command for that, and name \
             it in `before`; remove it after the first deploy, since it may also drop tables",
        );
    }
}

fn find_workers(app: &mut App<'_>) {
    if !app.depends_on("celery|rq|django-rq|dramatiq|huey") || !app.declared.processes.is_empty() {
        return;
    }
    let import_path = app.web.env.get("PYTHONPATH").cloned();
    let celery = find_object(app, r"^(\w+) *= *Celery\(");
    app.web.env.extend(import_path.map(|path| ("PYTHONPATH".to_owned(), path)));
    match celery {
        Some(object) => {
            let command = format!("celery --app {object} worker --concurrency 2");
            app.workers.push(("worker".to_owned(), words(&command)));
        }
        None => app.draft.check(NO_WORKER),
    }
}

fn guess_script(app: &mut App<'_>) {
    let script = app.project.first_of(&["main.py", "app.py", "server.py", "bot.py"]);
    app.web.command = words(&format!("python {}", script.unwrap_or("main.py")));
    app.draft.check("service.web.command: found no known framework, so the command is a guess");
    app.listen_as_coded();
}

fn pin(project: &Project<'_>) -> Option<String> {
    let exact = r#"^(?:requires-python *= *["']==|python_version *= *["'])(\d+\.\d+(?:\.\d+)?)"#;
    capture(exact, &project.read_all(&["pyproject.toml", "Pipfile"]))
}

fn ranges(app: &App<'_>) -> Vec<String> {
    let mut ranges = captures(r#"^(?:requires-python|python) *= *["']([^"']+)"#, &app.dependencies);
    // A list of requirements does not say which Python its packages need.
    if matches(r"(?i)\bdjango *[=>~]= *([6-9])\b", &app.dependencies) {
        ranges.push(">=3.12".to_owned());
    }
    ranges
}

/// Installs the dependencies with the tool of the lock file, and then `extras`.
fn install(app: &mut App<'_>, extras: &[&str]) {
    let project = app.project.clone();
    let uv_workspace = project.nearest_with(&["uv.lock"]);
    let mut pip = "pip install";
    app.run("python3 -m venv .venv");
    app.run(". .venv/bin/activate");

    let lock = if let Some(workspace) = uv_workspace
        && project.has("pyproject.toml")
    {
        let has_members = project.toml("pyproject.toml")["tool"]["uv"].get("workspace").is_some();
        let members = if has_members { " --all-packages" } else { "" };
        install_tool(app, "uv");
        app.run(format!("uv sync --frozen --no-dev --no-editable --active{members}"));
        app.draft.build.env.insert("UV_PYTHON_DOWNLOADS".to_owned(), "never".to_owned());
        app.draft.build.env.insert("UV_SYSTEM_CERTS".to_owned(), "true".to_owned());
        pip = "uv pip install";
        workspace.locate("uv.lock")
    } else if project.has("poetry.lock")
        || project.read("pyproject.toml").contains("[tool.poetry.dep")
    {
        install_tool(app, "poetry");
        app.run("poetry install --only main --no-root --no-interaction");
        project.first_of(&["poetry.lock", "pyproject.toml"]).and_then(|it| project.locate(it))
    } else if let Some(file) = project.first_of(&["Pipfile.lock", "Pipfile"]) {
        install_tool(app, "pipenv");
        app.run(if file == "Pipfile" { "pipenv install" } else { "pipenv sync" });
        project.locate(file)
    } else {
        install_with_pip(app)
    };

    if !extras.is_empty() {
        app.run(format!("{pip} {}", extras.join(" ")));
    }
    app.draft.build.cache_key = lock;
}

/// Installs a package manager apart from the application's packages.
fn install_tool(app: &mut App<'_>, tool: &str) {
    app.run(format!("python3 -m venv .tools && .tools/bin/pip install {tool}"));
    app.run("PATH=$PATH:$PWD/.tools/bin");
    app.package("rm -r .tools");
}

/// Returns the file that lists the packages.
fn install_with_pip(app: &mut App<'_>) -> Option<String> {
    let project = app.project.clone();
    if let Some(file) = project.first_of(&REQUIREMENTS) {
        app.run(format!("pip install -r {file}"));
        return project.locate(file);
    }
    let Some(file) = project.first_of(&["pyproject.toml", "setup.py"]) else {
        app.run("pip install django");
        app.draft.check("the project lists no dependencies: add requirements.txt");
        return None;
    };

    // Most applications cannot be built as a package, so only their dependencies are installed.
    let manifest = project.toml(file);
    let listed = manifest["project"]["dependencies"].as_array().into_iter().flatten();
    let packages: Vec<String> = listed.filter_map(|it| it.as_str()).map(quote).collect();
    app.run(format!(
        "pip install {}",
        if packages.is_empty() { ".".into() } else { packages.join(" ") }
    ));
    if let Some(lock) = project.first_of(&["pdm.lock", "pylock.toml"]) {
        app.draft.skip(format!("{lock}: to keep its versions, export it as requirements.txt"));
    }
    project.locate(file)
}
