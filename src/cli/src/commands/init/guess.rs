//! Guesses how a project is built and started. It reads the project's files, and runs none of them.

use std::{collections::BTreeSet, fs, path::Path};

use serde_json::Value;

/// Shell command that copies the workspace to `$OUT`, without `.git` and the downloads in `.cache`.
const COPY_ALL: &str = "tar -c --exclude=./.cache --exclude=./.git . | tar -x -C $OUT";

/// A repository, and the package managers of this machine.
pub struct Project<'p> {
    pub root: &'p Path,
    /// Runs a command, and returns its output if it succeeds.
    pub ask: &'p dyn Fn(&[&str]) -> Option<String>,
}

/// The settings of a pipeline with one web service.
#[derive(Debug, Default)]
pub struct Guess {
    pub kind: &'static str,
    pub build: Option<String>,
    pub test: Option<String>,
    pub package: String,
    /// The hosts that the build may reach, each as `HOST:PORT`.
    pub network: BTreeSet<String>,
    pub build_env: Vec<(String, String)>,
    /// The file that determines which downloads are in `.cache`, used as the cache key.
    pub cache_key: Option<&'static str>,
    pub command: Vec<String>,
    pub env: Vec<(String, String)>,
    pub health_path: Option<String>,
    pub health_host: Option<String>,
    /// The lines that the user should check. Each entry has the start of a line and advice about
    /// it.
    pub edits: Vec<(String, String)>,
}

impl Guess {
    /// Summarizes the guesses for the user.
    pub fn summary(&self) -> Vec<String> {
        let hosts = Vec::from_iter(self.network.iter().cloned()).join(", ");
        let health = self
            .health_path
            .as_ref()
            .map_or("a connection to its port".to_owned(), |path| format!("GET {path}"));
        let lines = [
            ("build", self.build.clone()),
            ("network", Some(hosts).filter(|hosts| !hosts.is_empty())),
            ("test", self.test.clone()),
            ("start", Some(self.command.join(" "))),
            ("health", Some(health)),
        ];
        lines.into_iter().filter_map(|(name, text)| Some(format!("{name:<8} {}", text?))).collect()
    }

    pub(super) fn edit(&mut self, line: &str, advice: impl Into<String>) {
        self.edits.push((line.to_owned(), advice.into()));
    }

    pub(super) fn set_for_build(&mut self, name: &str, value: impl Into<String>) {
        self.build_env.push((name.to_owned(), value.into()));
    }

    /// Asks the user to check the command, unless `source` mentions the variable `PORT`.
    fn check_port(&mut self, source: &str) {
        if !source.contains("PORT") {
            self.edit(
                "command",
                "the program must listen on the port in the variable PORT; or pass it ${port.http} as an argument",
            );
        }
    }
}

impl Project<'_> {
    /// Guesses the project's type and settings. Python is tried before Node.js, because many Python
    /// projects also use Node.js for their front end. A Makefile is tried last, because it reveals
    /// the least.
    pub fn guess(&self) -> Guess {
        let kinds = [
            (
                &["manage.py", "requirements.txt", "pyproject.toml"][..],
                Self::python as fn(&Self) -> Guess,
            ),
            (&["go.mod"], Self::go),
            (&["Cargo.toml"], Self::rust),
            (&["pom.xml"], Self::maven),
            (&["package.json"], Self::node),
            (
                &["index.html", "public/index.html", "site/index.html", "docs/index.html"],
                Self::static_site,
            ),
            (&["Makefile"], Self::make),
            (&["Dockerfile", "Containerfile"], Self::image),
        ];

        let known =
            kinds.into_iter().find(|(markers, _)| markers.iter().any(|marker| self.has(marker)));
        known.map_or_else(unknown, |(_, guess)| guess(self))
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }

    /// Reads a file as text. Returns an empty string if the file does not exist.
    pub(super) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.root.join(path)).unwrap_or_default()
    }

    /// The paths of the files whose names end in `ending`, in `folder` and at most `depth` levels
    /// below it. Installed packages are skipped.
    fn files(&self, folder: &str, ending: &str, depth: u32) -> Vec<String> {
        let entries = fs::read_dir(self.root.join(folder)).into_iter().flatten().flatten();
        let names =
            BTreeSet::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()));
        let is_own = |name: &String| {
            !name.starts_with('.')
                && !["node_modules", "venv", "vendor", "target", "test", "tests"].contains(&&**name)
        };
        let paths: Vec<String> =
            names.into_iter().filter(is_own).map(|name| format!("{folder}{name}")).collect();
        let mut found: Vec<String> =
            paths.iter().filter(|path| path.ends_with(ending)).cloned().collect();
        if depth > 0 {
            for path in &paths {
                found.extend(self.files(&format!("{path}/"), ending, depth - 1));
            }
        }
        found
    }

    fn sources(&self, ending: &str) -> String {
        self.files("", ending, 2).iter().map(|path| self.read(path)).collect()
    }

    fn python(&self) -> Guess {
        let mut guess = Guess { package: COPY_ALL.to_owned(), ..Guess::default() };
        let listed = self.read("requirements.txt") + &self.read("pyproject.toml");
        let find = |call: &str| {
            self.files("", ".py", 2).into_iter().find_map(|path| {
                let source = self.read(&path);
                let name = source
                    .lines()
                    .find(|line| line.contains(call) && !line.starts_with(' '))?
                    .split([' ', ':', '='])
                    .next()?;
                Some((
                    format!("{}:{name}", module(&path)),
                    health_path(&source, &[".get(", ".route("]),
                ))
            })
        };

        let gunicorn = |app: String| {
            (
                "gunicorn",
                format!("--bind ${{address}}:${{port.http}} --workers 2 --threads 4 {app}"),
            )
        };
        let (server, arguments) = if let Some(module) = self.django(&mut guess) {
            gunicorn(module)
        } else if let Some((app, path)) = find("= FastAPI(").or_else(|| find("= Starlette(")) {
            guess.kind = "FastAPI";
            guess.health_path = path;
            ("uvicorn", format!("--host ${{address}} --port ${{port.http}} {app}"))
        } else if let Some((app, path)) = find("= Flask(") {
            guess.kind = "Flask";
            guess.health_path = path;
            gunicorn(app)
        } else if let Some(path) = self
            .files("", ".py", 2)
            .into_iter()
            .find(|path| self.read(path).contains("\ndef create_app("))
        {
            guess.kind = "Flask";
            guess.health_path = health_path(&self.read(&path), &[".get(", ".route("]);
            gunicorn(format!("{}:create_app()", module(&path)))
        } else {
            guess.kind = "Python";
            guess.edit(
                "command",
                "name the module and the object of your WSGI application in place of app:app",
            );
            gunicorn("app:app".to_owned())
        };

        guess.cache_key =
            ["requirements.txt", "pyproject.toml"].into_iter().find(|file| self.has(file));
        let packages = match guess.cache_key {
            Some("requirements.txt") => "-r requirements.txt".to_owned(),
            // Install only the dependencies, because most applications cannot be built as a
            // package.
            Some(_) => {
                self.declared_packages().map_or(".".to_owned(), |packages| packages.join(" "))
            }
            None => "django".to_owned(),
        };

        let missing = if listed.to_lowercase().contains(server) {
            String::new()
        } else {
            format!(" {server}")
        };
        guess.build =
            Some(format!("python3 -m venv .venv && .venv/bin/pip install {packages}{missing}"));
        guess.command = words(&format!(".venv/bin/python -m {server} {arguments}"));
        guess.env.push(("PYTHONUNBUFFERED".to_owned(), "1".to_owned()));
        if self.has("src") {
            guess.env.push(("PYTHONPATH".to_owned(), "src".to_owned()));
        }

        if let Some(lock) =
            ["uv.lock", "poetry.lock", "Pipfile.lock"].into_iter().find(|lock| self.has(lock))
            && !self.has("requirements.txt")
        {
            guess.edit(
                "run = \"python3",
                format!(
                    "pip does not read {lock}; to keep its versions, export it as requirements.txt"
                ),
            );
        }

        guess.set_for_build("PIP_CACHE_DIR", "/workspace/.cache/pip");
        self.add_python_index(&mut guess);
        guess
    }

    /// `project.dependencies` of pyproject.toml, quoted for a shell.
    fn declared_packages(&self) -> Option<Vec<String>> {
        let file: toml::Table = self.read("pyproject.toml").parse().ok()?;
        let listed = file
            .get("project")?
            .get("dependencies")?
            .as_array()?
            .iter()
            .filter_map(toml::Value::as_str);
        Some(listed.map(|package| format!("'{}'", package.replace('\'', "\""))).collect())
    }

    /// Fills in `guess` from Django's settings. Returns the module of the WSGI application.
    fn django(&self, guess: &mut Guess) -> Option<String> {
        if !self.has("manage.py") {
            return None;
        }
        let wsgi = self.files("", "/wsgi.py", 1).into_iter().next()?;
        let folder = wsgi.trim_end_matches("wsgi.py");
        let is_settings = |path: &String| path.contains("settings");
        let settings: String = self
            .files(folder, ".py", 1)
            .into_iter()
            .filter(is_settings)
            .map(|path| self.read(&path))
            .collect();

        let urls = self.read(&format!("{folder}urls.py"));
        let views: Vec<&str> = urls
            .rsplit("urlpatterns =")
            .next()?
            .lines()
            .filter(|line| !line.contains("include(") && !line.contains("admin"))
            .collect();
        guess.kind = "Django";
        guess.health_path = health_path(
            &views.join("\n").replace("path(\"", "path(\"/").replace("path('", "path('/"),
            &[" path(", "[path("],
        );

        if urls.contains("path('admin/'") || urls.contains("path(\"admin/\"") {
            guess.health_path.get_or_insert("/admin/login/".to_owned());
        }
        // The statement ends before the next line that begins with a name.
        let statement = settings.split_once("\nALLOWED_HOSTS").map_or("", |(_, rest)| rest);
        let lines = statement
            .lines()
            .enumerate()
            .take_while(|(index, line)| *index == 0 || !line.starts_with(char::is_alphabetic));
        let statement: String = lines.map(|(_, line)| line).collect();

        // `swell dev` serves names under localhost. Only a list has room for them.
        let local = if statement.contains("split(',')")
            || statement.contains("split(\",\")")
            || statement.contains(".list(")
        {
            ",.localhost"
        } else {
            ""
        };
        match statement.split(['"', '\'']).nth(1) {
            Some(variable) if !variable.is_empty() && variable.chars().all(|c| c.is_ascii_uppercase() || c == '_') => {
                guess.env.push((variable.to_owned(), "${service}.${pipeline}.${environment}".to_owned() + local));
                guess.edit(&format!("env.{variable}"), "add the host name that your users will type");
            }
            Some("*") => {}
            Some(host) => guess.health_host = Some(host.trim_start_matches('.').to_owned()),
            None => guess.edit(
                "[service",
                "Django refuses every host that ALLOWED_HOSTS lacks; read that setting from a variable, and set it here",
            ),
        }

        let required =
            settings.split("environ[").skip(1).filter_map(|rest| rest.split(['"', '\'']).nth(1));
        let required = Vec::from_iter(BTreeSet::from_iter(
            required.filter(|name| guess.env.iter().all(|(set, _)| set != name)),
        ));
        if let Some(first) = required.first() {
            guess.edit(
                "ports",
                format!(
                    "the settings need {}; add each below this line, as env.NAME or as secrets.{first} = \"NAME\"",
                    required.join(", ")
                ),
            );
        }
        Some(wsgi.trim_end_matches(".py").replace('/', "."))
    }

    fn node(&self) -> Guess {
        let file: Value = serde_json::from_str(&self.read("package.json")).unwrap_or_default();
        let script = |name: &str| file["scripts"][name].as_str();
        let is_locked = self.has("package-lock.json");
        let build = script("build").map_or("", |_| " && npm run build");
        let mut guess = Guess {
            kind: "Node.js",
            build: Some(format!("npm {}{build}", if is_locked { "ci" } else { "install" })),
            test: script("test")
                .filter(|test| !test.contains("no test specified"))
                .map(|_| "npm test".to_owned()),
            package: COPY_ALL.to_owned(),
            cache_key: Some(if is_locked { "package-lock.json" } else { "package.json" }),
            env: vec![("NODE_ENV".to_owned(), "production".to_owned())],
            ..Guess::default()
        };

        guess.set_for_build("npm_config_cache", "/workspace/.cache/npm");
        self.add_npm_registry(&mut guess);
        let main = file["main"]
            .as_str()
            .into_iter()
            .chain(["server.js", "index.js", "app.js"])
            .find(|main| self.has(main));
        guess.command = match (script("start"), main) {
            (Some(start), _)
                if start.starts_with("node ") && !start.contains(|c| "$&|;<>'\"*".contains(c)) =>
            {
                words(start)
            }
            (Some(_), _) => words("npm start"),
            (None, _) if !build.is_empty() && self.has("index.html") => {
                return Guess { env: Vec::new(), ..files_of("dist", guess) };
            }
            (None, main) => words(&format!("node {}", main.unwrap_or("."))),
        };

        let entries = [
            "app.js",
            "server.js",
            "index.js",
            "src/index.ts",
            "src/index.js",
            "src/server.ts",
            "src/app.ts",
            "routes/index.js",
        ];

        guess.health_path = health_path(&entries.map(|path| self.read(path)).concat(), &[".get("]);
        if guess.command[0] == "node" && build.is_empty() {
            guess.check_port(
                &guess
                    .command
                    .iter()
                    .map(|word| self.read(word))
                    .chain([self.sources("js")])
                    .collect::<String>(),
            );
        }
        guess
    }

    fn go(&self) -> Guess {
        let main = self
            .files("", ".go", 2)
            .into_iter()
            .find(|path| self.read(path).contains("\nfunc main()"))
            .unwrap_or_default();
        let folder =
            main.rsplit_once('/').map_or(".".to_owned(), |(folder, _)| format!("./{folder}"));
        let source = self.sources(".go");
        let mut guess = Guess {
            test: Some("go test ./...".to_owned()),
            cache_key: Some("go.mod"),
            health_path: health_path(&source, &["HandleFunc(", "Handle(", ".Get(", ".GET("]),
            ..program("Go", &format!("go build -o .bin/app {folder}"), ".bin/app")
        };

        for (name, value) in [
            ("GOCACHE", "/workspace/.cache/go-build"),
            ("GOMODCACHE", "/workspace/.cache/go"),
            ("GOFLAGS", "-modcacherw -buildvcs=false"),
        ] {
            guess.set_for_build(name, value);
        }

        if self.read("go.mod").contains("require") && !self.has("vendor") {
            self.add_go_proxy(&mut guess);
        }
        guess.check_port(&source);
        guess
    }

    fn rust(&self) -> Guess {
        let file: toml::Table = self.read("Cargo.toml").parse().unwrap_or_default();
        let name = file
            .get("bin")
            .and_then(|programs| programs.get(0))
            .or(file.get("package"))
            .and_then(|table| table.get("name")?.as_str());
        let source = self.sources(".rs");
        let built = format!("target/release/{}", name.unwrap_or("app"));
        let mut guess = Guess {
            test: Some("cargo test --release".to_owned()),
            cache_key: Some(if self.has("Cargo.lock") { "Cargo.lock" } else { "Cargo.toml" }),
            health_path: health_path(&source, &[".route(", "#[get("]),
            ..program("Rust", "cargo build --release", &built)
        };

        guess.set_for_build("CARGO_HOME", "/workspace/.cache/cargo");
        if file
            .get("dependencies")
            .and_then(toml::Value::as_table)
            .is_none_or(|listed| !listed.is_empty())
        {
            self.add_cargo_registry(&mut guess);
        }

        match name {
            Some(_) => guess.check_port(&source),
            None => guess.edit(
                "run = \"install",
                "name the program of this workspace in place of target/release/app",
            ),
        }
        guess
    }

    fn maven(&self) -> Guess {
        let mut guess = Guess {
            kind: "Maven",
            build: Some("mvn --batch-mode -Dmaven.repo.local=.cache/maven package".to_owned()),
            package: "cp \"$(ls -S target/*.jar | head -n 1)\" $OUT/app.jar".to_owned(),
            cache_key: Some("pom.xml"),
            command: words(
                "java -Dserver.port=${port.http} -Dquarkus.http.port=${port.http} -jar app.jar",
            ),
            health_path: self
                .read("pom.xml")
                .contains("starter-actuator")
                .then(|| "/actuator/health".to_owned()),
            ..Guess::default()
        };
        self.add_maven_repositories(&mut guess);
        guess
    }

    fn static_site(&self) -> Guess {
        let folder = ["public", "site", "docs"]
            .into_iter()
            .find(|folder| !self.has("index.html") && self.has(&format!("{folder}/index.html")));
        files_of(folder.unwrap_or("."), Guess { kind: "static site", ..Guess::default() })
    }

    fn image(&self) -> Guess {
        let mut guess = Guess { edits: Vec::new(), ..unknown() };
        guess.edit(
            "command",
            "build the image with your own tools, add it with `swell image import`, and replace this line by image = \"NAME\"",
        );
        guess
    }

    fn make(&self) -> Guess {
        let test = ["check", "test"]
            .into_iter()
            .find(|goal| self.read("Makefile").contains(&format!("\n{goal}:")));
        Guess {
            kind: "make",
            build: Some("make".to_owned()),
            test: test.map(|goal| format!("make {goal}")),
            package: "make install prefix=$OUT".to_owned(),
            ..unknown()
        }
    }
}

fn unknown() -> Guess {
    let mut guess = Guess {
        kind: "unknown",
        package: COPY_ALL.to_owned(),
        command: words("bin/app"),
        ..Guess::default()
    };
    guess.edit(
        "command",
        "name the program that serves your users; it must listen on the port in the variable PORT",
    );
    guess
}

/// The guess for a project that compiles to the single executable `built`.
fn program(kind: &'static str, build: &str, built: &str) -> Guess {
    let package = format!(
        "install -D {built} $OUT/bin/app && for folder in static public templates; do [ ! -d $folder ] || cp -r $folder $OUT/; done"
    );
    Guess {
        kind,
        build: Some(build.to_owned()),
        package,
        command: words("bin/app"),
        ..Guess::default()
    }
}

/// Extends `guess` to serve the files in `folder`. Hidden files are left out, except for
/// `.well-known`.
fn files_of(folder: &str, guess: Guess) -> Guess {
    let package = format!(
        "cd {folder} && cp -r * $OUT/ && rm -f $OUT/swell.toml && ([ ! -d .well-known ] || cp -r .well-known $OUT/)"
    );
    let command = words("python3 -m http.server --bind ${address} ${port.http}");
    Guess {
        package: package.trim_start_matches("cd . && ").to_owned(),
        command,
        health_path: Some("/".to_owned()),
        ..guess
    }
}

/// The name by which Python imports the file `path`.
fn module(path: &str) -> String {
    path.trim_start_matches("src/")
        .trim_end_matches(".py")
        .trim_end_matches("/__init__")
        .replace('/', ".")
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Chooses a probe path among the routes that `source` passes to one of `calls`. Prefers a health
/// check route, then `/`, then the first route without a parameter.
fn health_path(source: &str, calls: &[&str]) -> Option<String> {
    let after_calls = calls.iter().flat_map(|call| source.split(call).skip(1));
    let texts = after_calls
        .filter_map(|rest| rest.trim_start().strip_prefix(['"', '\''])?.split(['"', '\'']).next());
    let paths = texts.map(|text| text.trim_start_matches("GET ").trim_end_matches("{$}"));
    let is_plain = |path: &&str| {
        path.starts_with('/')
            && path.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.".contains(c))
    };
    let is_for_checks = |path: &str| {
        ["health", "healthz", "up", "ready", "readyz", "ping"].contains(&path.trim_matches('/'))
    };
    paths
        .filter(is_plain)
        .min_by_key(|path| (!is_for_checks(path), *path != "/"))
        .map(str::to_owned)
}
