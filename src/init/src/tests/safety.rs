//! Tests that no secret gets into the file or the report, and that any input gives a valid file.

use super::*;

#[test]
fn secret_appears_neither_in_the_file_nor_in_the_report() {
    let compose = r#"
-- compose.yaml
services:
  web:
    build: { context: ., args: { NPM_TOKEN: sesame1 } }
    ports: ["80:80"]
    env_file: [.env, public.env]
    command: serve --api-key sesame2 --db postgres://a:sesame3@db/a --to ${HOOK}
    environment:
      - api_secret=sesame4
      - CONNECTION=Host=db;Password=sesame5;Pooling=true
      - FEED=https://example.com/a?token=sesame6
      - ODD=sesame7aaaaaaaaaaaa42bbbbbbbb
      - MAIL=${SMTP_PASSWORD:-sesame8}
      - FROM_FILE=${HOOK}
  jobs:
    build: .
    command: sh -c "PGPASSWORD=sesame9 work"
    healthcheck: { test: "check --password=sesame10" }
  cache:
    image: redis
    command: --requirepass sesame11
-- Dockerfile
FROM scratch
-- public.env
STRIPE_KEY='sesame12'
-- .env (ignored)
HOOK=sesame13
"#;
    let language = "\n-- package.json\n{}\n-- Procfile\nweb: TOKEN=sesame1 node a.js\n-- .env\n\
                    DB=mysql://a:sesame2@db.example.com/a\n-- .env.local (ignored)\nA=sesame3";
    let broken = "\n-- compose.yaml\nservices:\n  a: [PASSWORD: sesame1\n";
    for shown in [shown(compose), shown(language), refusal(broken)] {
        assert!(!shown.contains("sesame") && !shown.contains('\u{E000}'), "{shown}");
    }
    insta::assert_snapshot!(shown(compose));
}

#[test]
fn odd_values_in_any_key_give_a_valid_file_or_their_line() {
    let keys = [
        "image",
        "build",
        "command",
        "entrypoint",
        "environment",
        "env_file",
        "ports",
        "expose",
        "volumes",
        "secrets",
        "depends_on",
        "healthcheck",
        "deploy",
        "extends",
        "profiles",
        "stop_grace_period",
        "mem_limit",
        "networks",
    ];
    let values = [
        "null",
        "0",
        "''",
        "[]",
        "{}",
        "[[]]",
        "['']",
        "'${'",
        "'../../a'",
        "[':', 'a:/', 'b:/proc']",
        r#"["a\n'''\"\"\"\e${b"]"#,
        "{ 'A b': '${data}', test: [CMD], context: /, replicas: 0 }",
        "Web",
    ];
    for key in keys {
        for value in values {
            let service =
                format!("  Web:\n    <<: {{ image: a, ports: [80] }}\n    {key}: {value}");
            let files = format!("\n-- compose.yaml\nservices:\n{service}");
            let shown = match propose(&Repository::of(&files), &request("")) {
                Ok(Proposal { text, report }) => format!("{text}{report}"),
                Err(error) => {
                    assert!(error.to_string().contains("line 4 of compose.yaml"), "{error}");
                    error.to_string()
                }
            };
            assert!(!shown.contains('\x1b'), "{shown}");
        }
    }
}

#[test]
fn empty_or_broken_manifest_gives_a_valid_file() {
    let names = [
        "Dockerfile",
        "Procfile",
        "package.json",
        "pyproject.toml",
        "manage.py",
        "Gemfile",
        "index.php",
        "go.mod",
        "Cargo.toml",
        "pom.xml",
        "Makefile",
        "app.json",
    ];
    for content in ["", "[", "7", "worker: ${", "release: a"] {
        for name in names {
            shown_in("a b", &format!("\n-- a b/{name}\n{content}"));
        }
    }
    shown_in("a b", "\n-- a b/compose.yaml\nrelease: a");
}

#[test]
fn project_chooses_no_variable_of_the_users_shell() {
    let files = r#"
-- compose.yaml
services:
  web:
    image: a
    environment: { PS1: "a://b:c@d", Z: "\uE000ps1\uE001 \uE000home\uE001", Y: "x ${PATH:?}" }
"#;
    let secrets = propose(&Repository::of(files), &request("")).unwrap().report.secrets;
    let names = crate::text::captures(r"^(\w+)=|\$\{(\w+)", &secrets.join("\n"));
    assert_eq!(
        BTreeSet::from_iter(names),
        ["SECRET_PATH".into(), "SECRET_PS1_PASSWORD".into()].into()
    );
}

#[test]
fn key_that_cannot_be_read_is_asked_for_and_not_taken_from_its_path() {
    let files = "\n-- Gemfile\n-- config.ru\n-- config/credentials.yml.enc\n\
         -- config/application.rb\nRails.application.credentials";
    assert!(shown(files).contains("rails_master_key") && !shown(files).contains("--file"));
    assert!(shown(&format!("{files}\n-- config/master.key (ignored)")).contains("--file"));
}

#[test]
fn variables_that_expand_without_end_are_refused() {
    let value = "a ".repeat(30_000);
    let references = "${A}".repeat(20_000);
    let service = format!("services: {{ web: {{ image: a, command: '{references}' }} }}");
    let files = format!("\n-- .env\nA={value}\nB={references}\n-- compose.yaml\n{service}");
    let request = Request { provider: Some("compose".to_owned()), ..request("") };
    let error = propose(&Repository::of(&files), &request).unwrap_err();
    assert!(error.to_string().contains("too much text"), "{error}");
}
