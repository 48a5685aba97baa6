//! Node.js projects: servers, frameworks that render on a server, and sites that a build generates.

mod manager;

use serde_json::Value;

use self::manager::Manager;
use super::{Miss, Outcome};
use crate::{
    listening,
    project::Project,
    providers::app::{App, COPY_ALL, MIGRATES},
    text::{capture, command_from, literal, matches, words},
    versions::Language,
};

const NODE: Language = Language {
    tool: "node|nodejs",
    version_files: &[".nvmrc", ".node-version"],
    ask: &["node", "--version"],
    installer: Some(&["npm", "--version"]),
    known: &["24", "22", "20", "18", "16", "14"],
};

/// The scripts that start a server for development, which only stands in for a file server.
const PREVIEWS: &str = concat!(
    r"\b(vite( (dev|preview|serve)\b|$| --)|react-scripts start|craco start|ng serve|parcel\b|",
    r"vue-cli-service serve|gatsby (develop|serve)|docusaurus (start|serve)|astro (dev|preview)|",
    r"webpack(-dev-server| serve)|eleventy\b|^(npx )?serve\b|http-server|live-server|sirv )",
);
/// Tools that generate a site: the package, the directory that it writes, and whether the site
/// routes in the browser.
const GENERATORS: [(&str, &str, bool); 11] = [
    ("@angular/core", "dist", true),
    ("react-scripts", "build", true),
    ("@docusaurus/core", "build", false),
    ("gatsby", "public", false),
    ("@11ty/eleventy", "_site", false),
    ("astro", "dist", false),
    ("@sveltejs/adapter-static", "build", true),
    ("@vue/cli-service", "dist", true),
    ("vite", "dist", true),
    ("parcel", "dist", true),
    ("webpack", "dist", true),
];
/// The adapter of a generated SvelteKit project, which chooses another one during the build.
const AUTO_ADAPTER: &str = "@sveltejs/adapter-auto";
/// The adapters of SvelteKit whose output runs on only one platform.
const PLATFORM_ADAPTER: &str = "@sveltejs/adapter-(vercel|netlify|cloudflare)";
/// Frameworks whose build writes a server: the package, the kind, and the command.
const SERVERS: [(&str, &str, &str); 6] = [
    ("next", "Next.js", "next start"),
    ("nuxt", "Nuxt", "node .output/server/index.mjs"),
    ("@sveltejs/adapter-node", "SvelteKit", "node build"),
    (AUTO_ADAPTER, "SvelteKit", "node build"),
    ("@astrojs/node", "Astro", "node dist/server/entry.mjs"),
    ("@react-router/serve", "React Router", "react-router-serve build/server/index.js"),
];
/// Tools that contain webpack 4, which fails from Node.js 17 on, and their first version without
/// it.
const WITH_WEBPACK_4: [(&str, u32); 6] = [
    ("webpack", 5),
    ("react-scripts", 5),
    ("@vue/cli-service", 5),
    ("@angular/cli", 13),
    ("gatsby", 3),
    ("next", 11),
];
const ENTRIES: [&str; 8] = [
    "server.js",
    "index.js",
    "app.js",
    "main.js",
    "server.mjs",
    "src/server.js",
    "src/index.js",
    "src/app.js",
];

/// A project's `package.json`.
struct Package(Value);

impl Package {
    fn of(project: &Project<'_>) -> Self {
        Self(project.json("package.json"))
    }

    fn script(&self, name: &str) -> Option<&str> {
        self.0["scripts"][name].as_str()
    }

    fn version_of(&self, name: &str) -> Option<&str> {
        self.0["dependencies"][name].as_str().or(self.0["devDependencies"][name].as_str())
    }

    /// The major version of a dependency, unless newer ones are allowed too.
    fn major_of(&self, name: &str) -> Option<u32> {
        capture(r"\A[~^=]?(\d+)\.[^|]*\z", self.version_of(name)?)?.parse().ok()
    }

    fn has(&self, name: &str) -> bool {
        self.version_of(name).is_some()
    }
}

/// Installs and builds the project, and then starts its server or serves its files.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    if !project.has("package.json") {
        return Err(Miss::Absent);
    }
    let package = Package::of(project);
    let mut app = App::new(project, "Node.js", "package.json");
    habits(&mut app);
    let site = site(&app, &package);
    if site.is_none() && app.web.command.is_empty() && app.declared.processes.is_empty() {
        let why = match package.has("@sveltejs/kit") {
            true => "SvelteKit needs adapter-node or adapter-static",
            false => "it has no script `start`, and builds no site",
        };
        return Err(Miss::Unusable(format!("package.json: {why}")));
    }

    let manager = Manager::of(project);
    app.use_image(image(project, &package));
    install_and_build(&mut app, &package, &manager);
    if let Some((folder, has_fallback)) = site {
        app.draft.kind = if has_fallback { "single-page app" } else { "static site" }.to_owned();
        let folder = crate::text::join(&app.subfolder, &folder);
        return Ok(app.finish_as_site(&folder, has_fallback));
    }

    app.package(COPY_ALL);
    app.web.path.push(crate::text::join(&app.subfolder, "node_modules/.bin"));
    app.web.path.extend(manager.folder_of_tool());
    app.web.set("NODE_ENV", "production");
    choose_port(&mut app, &package);
    Ok(app.finish())
}

fn choose_port(app: &mut App<'_>, package: &Package) {
    let start = package.script("start").unwrap_or_default();
    if app.draft.kind != "Node.js" || listening::reads_port(start) {
        return;
    }
    match listening::port_in_command(start) {
        Some(port) => app.web.listen(Some(port)),
        None => app.listen_as_coded(),
    }
}

/// Finds the framework, its command and its migration.
pub(super) fn habits(app: &mut App<'_>) {
    let project = app.project.clone();
    let package = Package::of(&project);
    app.code = project.code(r"\.([cm]?[jt]s|prisma)$|^bin/www$");
    app.dependencies = package.0["dependencies"].to_string();
    let schema = project.code(r"\.prisma$");
    app.dependencies.extend(capture(r#"datasource[^}]*provider *= *("\w+")"#, &schema));

    let start = package.script("start").unwrap_or_default();
    let is_used = |name: &str| match name {
        AUTO_ADAPTER => chooses_adapter(&project) || foreign_adapter(&project).is_some(),
        _ => package.has(name),
    };
    if let Some((_, kind, command)) = SERVERS.iter().find(|(name, ..)| is_used(name))
        && !matches(r"\b(node|tsx|ts-node) |&&", start)
    {
        app.draft.kind = (*kind).to_owned();
        if app.is_scripted() {
            app.web.command = words(command);
        }
    } else {
        app.web.command = start_command(&project, &package);
    }
    app.reads_port = app.draft.kind != "Node.js"
        || matches(r"remix-serve|next |\.output/server|server/entry\.mjs", start);
    if package.has("nuxt") || package.has("@astrojs/node") || package.has("@sveltejs/kit") {
        app.web.set("HOST", "${address}");
    }
    if app.draft.kind == "SvelteKit" || package.has("@sveltejs/adapter-node") {
        app.web.set("PROTOCOL_HEADER", "x-forwarded-proto");
    }
    check_trust_in_gateway(app, &package);
    if package.has("socket.io") {
        app.web.other.insert("proxy.affinity", "true".to_owned());
    }
    if !matches(MIGRATES, start) && app.is_scripted() {
        find_migration(app, &package);
    }
}

/// Reports what breaks while Express takes the gateway for the visitor.
fn check_trust_in_gateway(app: &mut App<'_>, package: &Package) {
    if matches("trust proxy|proxy: *true", &app.code) {
        return;
    }
    let remedy = "behind a gateway, until the code has app.set('trust proxy', 1)";
    let has_secure_cookie = matches(r"cookie: *\{[^}]*secure: *[^f ]", &app.code);
    if package.has("express-session") && has_secure_cookie {
        app.draft.check_code(format!("LOGINS FAIL {remedy}"));
    }
    if package.has("express-rate-limit") {
        app.draft.check_code(format!("ALL VISITORS SHARE ONE RATE LIMIT {remedy}"));
    }
}

/// Whether the project leaves the choice of its adapter to SvelteKit.
fn chooses_adapter(project: &Project<'_>) -> bool {
    project.code(r"^(svelte|vite)\.config\.\w+$").contains(AUTO_ADAPTER)
}

/// The file that gives SvelteKit the adapter of another platform.
fn foreign_adapter<'v>(project: &Project<'v>) -> Option<&'v str> {
    let files = project.find(r"^(svelte|vite)\.config\.\w+$");
    files.into_iter().find(|file| matches(PLATFORM_ADAPTER, &project.read(file)))
}

fn start_command(project: &Project<'_>, package: &Package) -> Vec<String> {
    let name = ["start:prod", "start"].into_iter().find(|name| package.script(name).is_some());
    let Some(name) = name else {
        let is_for_bun = project.first_of(&["bun.lock", "bun.lockb"]).is_some();
        if is_for_bun && let Some(main) = project.first_of(&["index.ts", "src/index.ts"]) {
            return words(&format!("bun {main}"));
        }
        let main = package.0["main"].as_str().into_iter().chain(ENTRIES).find(|it| project.has(it));
        return main.map(|main| vec!["node".to_owned(), literal(main)]).unwrap_or_default();
    };
    let script = package.script(name).unwrap_or_default();
    let has_hook = package.script(&format!("pre{name}")).is_some();
    if matches(r"\A(node|nodemon) [\w./-]+\z", script) && !has_hook {
        return command_from(&script.replacen("nodemon ", "node ", 1));
    }
    words(&format!("npm run {name}"))
}

fn find_migration(app: &mut App<'_>, package: &Package) {
    let scripts = ["migrate:deploy", "db:deploy", "db:migrate", "migrate", "migration:run"];
    let is_for_production =
        |name: &&str| package.script(name).is_some_and(|it| !it.contains(" dev"));
    if !app.project.content_of("prisma/migrations").is_empty() {
        app.migration = words("prisma migrate deploy");
    } else if let Some(name) = scripts.into_iter().find(is_for_production) {
        app.migration = words(&format!("npm run {name}"));
    } else if app.project.has("prisma/schema.prisma") {
        app.migration = words("prisma db push");
    }
    if package.script("worker").is_some() {
        app.workers.push(("worker".to_owned(), words("npm run worker")));
    }
}

/// The directory of the site that the build generates, and whether it routes in the browser. None
/// if the project has a server of its own.
fn site(app: &App<'_>, package: &Package) -> Option<(String, bool)> {
    let project = &app.project;
    package.script("build")?;
    let config = project.code(r"^(next|vite|astro|react-router)\.config\.\w+$");
    if package.has("next") {
        return matches(r#"output: *["']export"#, &config).then(|| ("out".to_owned(), false));
    }
    if package.has("@react-router/dev") && matches("ssr: *false", &config) {
        return Some(("build/client".to_owned(), true));
    }

    let start = app.declared_web().or(package.script("start").map(str::to_owned));
    let has_server = match start {
        Some(start) => !matches(PREVIEWS, &start),
        None => !app.web.command.is_empty() && app.depends_on("express|fastify|koa|hono"),
    };
    let needs_adapter = package.has("@sveltejs/kit") && !package.has("@sveltejs/adapter-static");
    if has_server || needs_adapter || app.draft.kind != "Node.js" {
        return None;
    }
    let (name, folder, has_fallback) =
        GENERATORS.into_iter().find(|(name, ..)| package.has(name))?;
    let folder = match name {
        "@angular/core" => angular_output(project),
        _ => capture(r#"outDir: *["'](?:\./)?(\w[\w/-]*)["']"#, &config).unwrap_or(folder.into()),
    };
    Some((folder, has_fallback))
}

fn angular_output(project: &Project<'_>) -> String {
    let file = project.json("angular.json");
    let Some((name, first)) = file["projects"].as_object().and_then(|all| all.iter().next()) else {
        return "dist".to_owned();
    };
    let build = &first["architect"]["build"];
    let output = &build["options"]["outputPath"];
    let base =
        output.as_str().or(output["base"].as_str()).map_or(format!("dist/{name}"), Into::into);
    let has_subfolder = build["builder"].as_str().is_some_and(|it| it.ends_with(":application"));
    if has_subfolder { format!("{base}/browser") } else { base }
}

fn image(project: &Project<'_>, package: &Package) -> Option<String> {
    let engine = package.0["engines"]["node"].as_str().unwrap_or_default();
    let exact = capture(r"\A[v=]?(\d+\.\d+\.\d+)\z", engine);
    let pin = exact.or(capture(r"\A[v^~]?(\d+)(?:\.[\dx*]+)*\z", engine));
    let pin = pin.or(capture(r"\A(\d[\d.]*)\z", package.0["volta"]["node"].as_str().unwrap_or("")));

    // The lock file says which Node.js the frameworks need.
    let lock = project.json("package-lock.json");
    let needs = |name| lock["packages"][format!("node_modules/{name}")]["engines"]["node"].as_str();
    let others = ["next", "vite", "astro", "nuxt", "@angular/core"].into_iter().filter_map(needs);
    let mut ranges: Vec<String> = others.chain([engine]).map(str::to_owned).collect();
    if WITH_WEBPACK_4
        .iter()
        .any(|(name, fixed)| package.major_of(name).is_some_and(|it| it < *fixed))
    {
        ranges.push("<17".to_owned());
    }
    NODE.choose(project, pin, &ranges).map(|version| format!("node:{version}"))
}

fn install_and_build(app: &mut App<'_>, package: &Package, manager: &Manager) {
    // In a workspace, the packages are installed at its root, and all of it is deployed.
    if manager.root != app.project.folder {
        let relative = app.project.folder.strip_prefix(&manager.root).unwrap_or_default();
        app.subfolder = relative.trim_start_matches('/').to_owned();
        app.draft.build.folder = manager.root.clone();
        app.draft.watched = manager.root.clone();
    }
    manager.install(&mut app.draft);
    app.draft.build.cache_key = Some(manager.cache_key());
    if !app.subfolder.is_empty() {
        app.run(format!("cd ./{}", crate::text::quote(&app.subfolder)));
    }

    if let Some(file) = foreign_adapter(&app.project) {
        let version = version_of_adapter(app, package);
        app.run(format!("{} add -D @sveltejs/adapter-node@{version}", manager.program));
        app.run(format!("sed -E -i 's,{PLATFORM_ADAPTER},@sveltejs/adapter-node,' {file}"));
        app.draft.check(format!("build.run replaces the adapter in {file} by adapter-node"));
    }
    if package.has("prisma") {
        app.run("npx prisma generate");
        app.draft.build.hosts.push("binaries.prisma.sh:443".to_owned());
        app.build_loads_app = true;
    }
    if app.code.contains("next/font/google")
        || app.project.code(r"layout\.[jt]sx$").contains("font/google")
    {
        app.draft.build.hosts.extend(words("fonts.googleapis.com:443 fonts.gstatic.com:443"));
    }
    set_build_variables(app, package);
    if let Some(name) =
        ["heroku-postbuild", "build"].into_iter().find(|it| package.script(it).is_some())
    {
        let options = if is_built_for_a_subpath(&app.project, package, name) {
            app.draft
                .check("the site is built for `/`, in place of the `base` that Vite was given");
            if manager.program == "npm" { " -- --base=/" } else { " --base=/" }
        } else {
            ""
        };
        app.run(format!("{} run {name}{options}", manager.program));
        app.build_loads_app = true;
    }
    if package.script("test").is_some_and(|test| !test.contains("no test specified")) {
        app.draft.build.test = Some("npm test".to_owned());
    }
}

/// The major version of adapter-node that fits the project's SvelteKit.
fn version_of_adapter(app: &mut App<'_>, package: &Package) -> &'static str {
    let lock = app.project.read_all(&["pnpm-lock.yaml", "bun.lock"]);
    let locked = capture(r"@sveltejs/kit@(\d+)\.", &lock).and_then(|major| major.parse().ok());
    match locked.or(package.major_of("@sveltejs/kit")) {
        Some(1) => "1",
        Some(2) => "5",
        Some(3) => "6",
        _ => {
            app.draft.check("build.run: choose a version of adapter-node that fits your SvelteKit");
            "latest"
        }
    }
}

/// Gives the build the variables without which its tools would fail here.
fn set_build_variables(app: &mut App<'_>, package: &Package) {
    let mut set = |name: &str, value: &str| {
        app.draft.build.env.insert(name.to_owned(), value.to_owned());
    };
    if package.has("react-scripts") {
        // With CI=true, it takes each warning for an error.
        set("CI", "false");
        // The key `homepage` would put the site below a path, as on GitHub Pages.
        if package.0["homepage"].is_string() {
            set("PUBLIC_URL", "/");
        }
    }
    if chooses_adapter(&app.project) {
        // The only platform for which it chooses a plain server.
        set("GCP_BUILDPACKS", "true");
    }
}

/// Whether `script` ends with Vite's build of a site whose links begin with a directory.
fn is_built_for_a_subpath(project: &Project<'_>, package: &Package, script: &str) -> bool {
    let config = project.code(r"^vite\.config\.\w+$");
    package.script(script).is_some_and(|it| it.ends_with("vite build"))
        && matches(r#"^\s*base: *["']/[\w.-]+/?["']"#, &config)
        && package.script("start").is_none_or(|start| matches(PREVIEWS, start))
}

/// Builds the assets of a project in another language, if its `package.json` has a build script.
pub(super) fn build_assets(app: &mut App<'_>) {
    // Some gems call the bundler themselves.
    let has_script = Package::of(&app.project).script("build").is_some();
    let is_called = app.project.has("package.json") && app.depends_on("webpacker|shakapacker");
    if !has_script && !is_called {
        return;
    }
    let manager = Manager::of(&app.project);
    if manager.root != app.project.folder {
        return;
    }
    match app.draft.build.image.as_deref() {
        Some(image) if image.starts_with("composer") => app.run("apk add nodejs npm"),
        Some(_) => {
            app.run("apt-get update && apt-get install -y --no-install-recommends nodejs npm")
        }
        None => {}
    }
    manager.install(&mut app.draft);
    if has_script {
        app.run(format!("{} run build", manager.program));
    }
    app.draft.origin += ", package.json";
}
