//! Rust packages and workspaces.

use super::{Miss, Outcome};
use crate::{
    project::Project,
    providers::app::App,
    text::{capture, matches, parent},
    versions::Language,
};

const RUST: Language = Language {
    tool: "rust",
    version_files: &["rust-toolchain"],
    ask: &["cargo", "--version"],
    installer: None,
    known: &["1"],
};
const WEB_FRAMEWORKS: &str = r"^(axum|actix-web|rocket|warp|poem|salvo|hyper|tiny_http|loco-rs)\b";

/// Builds the server for release, and deploys it with the files that it may read.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let mut app = App::new(project, "Rust", "Cargo.toml");
    if !habits(&mut app) {
        return Err(Miss::Absent);
    }
    let no_program = || Miss::Unusable("Cargo.toml: found no program".to_owned());
    let name = program(project).ok_or_else(no_program)?;

    let channel = r#"^channel *= *"(\d[\d.]*)"#;
    let pin = capture(channel, &project.read_all(&["rust-toolchain.toml", "rust-toolchain"]));
    let least = capture(r#"^rust-version *= *"([\d.]+)"#, &app.dependencies);
    // Most crates now need the edition of 2024.
    let ranges = [">=1.85".to_owned(), format!(">={}", least.unwrap_or("1".to_owned()))];
    app.use_image(RUST.choose(project, pin, &ranges).map(|version| format!("rust:{version}")));

    let lock = project.nearest_with(&["Cargo.lock"]).and_then(|root| root.locate("Cargo.lock"));
    let locked = if lock.is_some() { " --locked" } else { "" };
    app.run("export CARGO_HOME=$XDG_CACHE_HOME/cargo");
    app.run(format!("cargo build --release{locked} --target-dir target --bin {name}"));
    if project.has("sqlx-data.json") || !project.content_of(".sqlx").is_empty() {
        app.draft.build.env.insert("SQLX_OFFLINE".to_owned(), "true".to_owned());
    } else if matches(r"sqlx::query(_as|_scalar)?!", &app.code) {
        app.draft
            .check("THE BUILD WILL FAIL without a database: commit `cargo sqlx prepare`'s files");
    }
    app.draft.build.cache_key = lock.or(project.locate("Cargo.toml"));
    app.draft.build.test = Some("cargo test --release".to_owned());
    app.package("tar -c --exclude=./.cache --exclude=./.git --exclude=./target . | tar -x -C $OUT");
    app.package(format!("install -D target/release/{name} $OUT/target/release/{name}"));

    app.web.command = vec![format!("target/release/{name}")];
    app.web.path.push("target/release".to_owned());
    if app.depends_on("rocket") {
        app.web.set("ROCKET_ADDRESS", "${address}");
        app.web.set("ROCKET_PORT", "${port.http}");
    } else {
        app.listen_as_coded();
    }
    Ok(app.finish())
}

/// The name of the program, preferably of a package with a web framework.
fn program(project: &Project<'_>) -> Option<String> {
    let mut manifests = project.find(r"(^|/)Cargo\.toml$");
    manifests.sort_by_key(|path| !matches(WEB_FRAMEWORKS, &project.read(path)));
    manifests.into_iter().find_map(|path| {
        let package = project.enter(parent(path))?;
        let file = package.toml("Cargo.toml");
        let implicit =
            if package.has("src/main.rs") { file["package"]["name"].as_str() } else { None };
        let name = file["package"]["default-run"].as_str().or(file["bin"][0]["name"].as_str());
        capture(r"\A([\w-]+)\z", name.or(implicit)?)
    })
}

/// Reads the code and the dependencies. False if the application is not in Rust.
pub(super) fn habits(app: &mut App<'_>) -> bool {
    if !app.project.has("Cargo.toml") {
        return false;
    }
    app.code = app.project.code(r"\.rs$");
    app.dependencies = app.project.code(r"(^|/)Cargo\.toml$");
    true
}
