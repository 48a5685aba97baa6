//! Tests the files that `swell init` writes for small projects on a machine that uses package
//! mirrors.

use super::*;
use swell_pipeline_file::PipelineFile;

/// Paths with their contents.
type Files<'f> = &'f [(&'f str, &'f str)];

/// Makes the guess for a project with `files`. Asserts that the pipeline file is valid and contains
/// every line that the user is asked to check.
fn guess(files: Files<'_>) -> (Guess, String) {
    let root = tempfile::tempdir().unwrap();
    for (path, content) in files {
        fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
        fs::write(root.path().join(path), content).unwrap();
    }

    let ask = |line: &[&str]| {
        match line[0] {
        "python3" => {
            Some("https://ada:sesame@mirror.example.com:8443/simple https://index.example/simple files.example -".to_owned())
        }
        "npm" => Some("https://mirror.example.com/npm/".to_owned()),
        _ => None,
    }
    };

    let guess = Project { root: root.path(), ask: &ask }.guess();
    let text = text(&guess, "trunk");
    assert!(
        PipelineFile::parse(&text)
            .unwrap_or_else(|found| panic!("{found:?} in {text}"))
            .can_be_built()
    );
    assert!(
        guess.edits.iter().all(|(start, _)| text.lines().any(|line| line.starts_with(start))),
        "{guess:?}"
    );
    (guess, text)
}

#[test]
fn django_gets_its_module_its_hosts_and_a_mirror_without_the_login() {
    let settings = "import os\nALLOWED_HOSTS = os.environ.get(\n    'SITE_HOSTS', ''\n).split(',')\nDEBUG = False\n";
    let urls = "urlpatterns = [\n    path('admin/', admin.site.urls),\n    path('item/<int:id>/', item),\n    path('hello/', hello),\n]";
    let (guess, text) = guess(&[
        ("manage.py", ""),
        ("requirements.txt", "Django"),
        ("site/wsgi.py", ""),
        ("site/settings.py", settings),
        ("site/urls.py", urls),
    ]);

    assert_eq!(
        (guess.command.last().unwrap().as_str(), guess.health_path.as_deref()),
        ("site.wsgi", Some("/hello/"))
    );
    assert!(
        text.contains("-r requirements.txt gunicorn")
            && text.contains("env.SITE_HOSTS = \"${service}."),
        "{text}"
    );
    assert!(
        text.contains("network = [\"mirror.example.com:8443\"]") && !text.contains("sesame"),
        "{text}"
    );
}

#[test]
fn node_gets_its_start_script_and_the_hosts_of_its_lock_file() {
    let package = r#"{ "scripts": { "start": "node ./bin/www", "test": "echo \"Error: no test specified\" && exit 1" } }"#;
    let lock = r#"{ "resolved": "https://packages.example.org/a/-/a-1.0.0.tgz" }"#;
    let (guess, _) = guess(&[
        ("package.json", package),
        ("package-lock.json", lock),
        ("bin/www", "process.env.PORT"),
    ]);
    assert_eq!(
        (guess.command, guess.test, guess.edits),
        (vec!["node".to_owned(), "./bin/www".to_owned()], None, vec![])
    );
    assert_eq!(
        Vec::from_iter(guess.network),
        ["mirror.example.com:443", "packages.example.org:443"]
    );
}

#[test]
fn each_kind_is_recognized_and_names_what_it_cannot_know() {
    let go = "package main\nfunc main() { http.HandleFunc(\"/\", a); http.HandleFunc(\"GET /healthz\", b) }";
    let api = "api = FastAPI()\n@api.get(\"/items/{id}\")\n@api.get(\"/\")";
    let cases: [(Files<'_>, &str, &str, &[&str]); 9] = [
        (
            &[
                ("pyproject.toml", "project.dependencies = ['flask']"),
                ("uv.lock", ""),
                ("src/notes/__init__.py", "\ndef create_app():"),
            ],
            "Flask",
            "\"notes:create_app()\"]",
            &["run = \"python3", "network"],
        ),
        (&[("Dockerfile", "")], "unknown", "bin/app", &["command"]),
        (
            &[("pyproject.toml", "project.dependencies = ['fastapi']"), ("shop/main.py", api)],
            "FastAPI",
            "\"shop.main:api\"]",
            &["network"],
        ),
        (
            &[("go.mod", "module a"), ("Makefile", ""), ("cmd/a/main.go", go)],
            "Go",
            "health.http = \"/healthz\"",
            &["command"],
        ),
        (
            &[
                ("Cargo.toml", "package.name = 'shop'\n[dependencies]"),
                ("src/main.rs", "var(\"PORT\")"),
            ],
            "Rust",
            "target/release/shop",
            &[],
        ),
        (
            &[("pom.xml", "<repositories><url>https://maven.example.com/a</url></repositories>")],
            "Maven",
            "maven.example.com:443",
            &[],
        ),
        (&[("public/index.html", "")], "static site", "cd public", &[]),
        (&[("Makefile", "all:\ncheck:")], "make", "make check", &["command"]),
        (&[], "unknown", "auto = [\"trunk\"]", &["command"]),
    ];

    for (files, kind, part, edits) in cases {
        let (guess, text) = guess(files);
        assert_eq!(
            (guess.kind, Vec::from_iter(guess.edits.iter().map(|(line, _)| line.as_str()))),
            (kind, edits.to_vec())
        );
        assert!(text.contains(part), "{text}");
    }
}
