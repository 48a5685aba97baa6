//! Compares our reading of the projects in `cases/` with that of Docker Compose. Beside each one
//! is what `docker-compose config` printed for it, and the full tier checks that it still does.

use std::{env, fs, path::PathBuf, process::Command};

use serde_json::{Value as Json, json};

use super::*;
use crate::{
    formats::{
        compose::{Files, load},
        interpolation::AsWritten,
        node::{Node, Value},
    },
    project::Project,
    text::{captures, matches},
};

/// The lines that Compose adds by itself: the default network, and names for Docker's objects.
const IMPLIED: &str =
    r"\A(/(volumes|networks|secrets|configs)/[^/]+)?/name = |/networks/default = null";

struct Case {
    /// The file with the recorded output.
    recorded: PathBuf,
    repository: Repository,
}

impl Case {
    fn all() -> Vec<Self> {
        let folder = PathBuf::from(env::var("CARGO_MANIFEST_DIR").unwrap()).join("src/tests/cases");
        let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let case = |path: PathBuf| Self {
            repository: Repository::of(&format!("\n{}", fs::read_to_string(&path).unwrap())),
            recorded: path.with_extension("json"),
        };
        let cases = Vec::from_iter(paths.filter(|it| it.extension().unwrap() == "txt").map(case));
        assert!(cases.len() >= 20);
        cases
    }

    fn compose_files(&self) -> Vec<String> {
        let mut files = vec!["compose.yaml".to_owned(), "compose.prod.yaml".to_owned()];
        files.retain(|file| self.repository.paths.contains(file));
        files
    }

    fn recorded(&self) -> Json {
        serde_json::from_str(&fs::read_to_string(&self.recorded).unwrap()).unwrap()
    }

    fn read_by_us(&self) -> Json {
        let project = Project::new(&self.repository, "");
        let model = load(&project, &self.compose_files(), Files::Committed, &mut AsWritten);
        to_json(&model.unwrap().content)
    }

    /// What Compose prints, with `.` for the project's directory and `~` for the user's.
    fn read_by_compose(&self) -> Json {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().canonicalize().unwrap();
        for (path, text) in &self.repository.files {
            fs::create_dir_all(folder.join(path).parent().unwrap()).unwrap();
            fs::write(folder.join(path), text).unwrap();
        }
        let mut compose =
            Command::new(env::var("DOCKER_COMPOSE").unwrap_or("docker-compose".into()));
        compose.env_clear().env("PATH", env::var("PATH").unwrap()).current_dir(&folder);
        compose.env("HOME", "/home/case");
        for file in self.compose_files() {
            compose.args(["--file", &file]);
        }
        compose.args("-p case --profile * --all-resources config --format json".split(' '));
        let output = compose.output().expect(
            "this test needs `docker-compose`; put it on PATH, or name it in DOCKER_COMPOSE",
        );
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}: {errors}", self.recorded.display());
        let text = String::from_utf8(output.stdout).unwrap();
        serde_json::from_str(
            &text.replace(folder.to_str().unwrap(), ".").replace("/home/case", "~"),
        )
        .unwrap()
    }
}

fn to_json(node: &Node) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Text(text) => json!(text),
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(_) => {
            node.entries().map(|(key, node)| (key.to_owned(), to_json(node))).collect()
        }
    }
}

/// Each value as a line `PATH = VALUE`, without those that say nothing.
fn lines(path: &str, value: &Json) -> BTreeSet<String> {
    let children: Vec<(String, &Json)> = match value {
        Json::Object(keys) => keys.iter().map(|(key, it)| (format!("{path}/{key}"), it)).collect(),
        Json::Array(items) => {
            items.iter().enumerate().map(|(index, it)| (format!("{path}/{index}"), it)).collect()
        }
        _ => Vec::new(),
    };
    if !children.is_empty() {
        return children.iter().flat_map(|(path, value)| lines(path, value)).collect();
    }
    let text = value.as_str().map_or(value.to_string(), str::to_owned);
    let says_nothing = match value {
        Json::Null => !matches("^/services/[^/]+/(environment|networks)/", path),
        Json::Array(_) => !matches("/(command|entrypoint)$", path),
        Json::Object(_) => true,
        _ => text == "false" && !matches("/(environment|labels|args|required)", path),
    };
    if says_nothing { BTreeSet::new() } else { [format!("{path} = {text}")].into() }
}

/// Turns a line of Compose into ours. None for what Compose adds by itself, and for extensions.
fn as_ours(line: &str) -> Option<String> {
    if matches(r"\A/x-", line) || matches(IMPLIED, line) {
        return None;
    }
    let (path, value) = line.split_once(" = ").unwrap();
    if !matches("/(interval|timeout|start_period|start_interval|stop_grace_period)$", path) {
        return Some(line.replace("$$", "$"));
    }
    let part = |unit: &str| captures(&format!(r"([\d.]+){unit}(?:\d|$)"), value).concat();
    let units = [("h", 36e5), ("m", 6e4), ("s", 1e3), ("ms", 1.0)];
    let total: f64 = units.iter().map(|(unit, ms)| part(unit).parse().unwrap_or(0.0) * ms).sum();
    Some(format!("{path} = {total}ms"))
}

/// The lines that only one of the readings has.
fn differences(ours: &Json, theirs: &Json) -> Vec<String> {
    let mut ours = lines("", ours);
    ours.retain(|line| !matches(IMPLIED, line));
    let theirs: BTreeSet<String> = lines("", theirs).iter().filter_map(|it| as_ours(it)).collect();
    let only_ours = ours.difference(&theirs).map(|line| format!("we: {line}"));
    only_ours.chain(theirs.difference(&ours).map(|line| format!("Compose: {line}"))).collect()
}

#[test]
fn each_case_is_read_as_compose_read_it() {
    let mut all = BTreeMap::new();
    for case in Case::all() {
        all.insert(case.recorded.clone(), differences(&case.read_by_us(), &case.recorded()));
    }
    all.retain(|_, differences| !differences.is_empty());
    assert!(all.is_empty(), "{all:#?}");
}

#[test]
fn each_case_is_converted() {
    for case in Case::all() {
        let request = Request { provider: Some("compose".to_owned()), ..request("") };
        if let Err(error) = propose(&case.repository, &request) {
            panic!("{}: {error}", case.recorded.display());
        }
    }
}

#[test]
fn recorded_output_is_that_of_docker_compose() {
    for case in Case::all() {
        let printed = case.read_by_compose();
        if env::var_os("UPDATE_SNAPSHOTS").is_some() {
            fs::write(&case.recorded, format!("{printed:#}\n")).unwrap();
        }
        assert_eq!(printed, case.recorded(), "{}", case.recorded.display());
    }
}

#[test]
fn env_file_of_a_launch_keeps_keys_and_credentials_whole() {
    let text = "PEM=\"a\\nb\\n\"\r\nACCOUNT=\"{\\\"type\\\":\\\"robot\\\"}\"\r\nWORD='a$b'\nEMPTY=\nC=$EMPTY$WORD";
    let values = crate::parse_env_file("keys.env", text).unwrap().into_iter().map(|(_, it)| it);
    assert_eq!(Vec::from_iter(values), ["a\nb\n", r#"{"type":"robot"}"#, "a$b", "", "a$b"]);
}

#[test]
fn example_of_a_project_without_compose_is_read_in_the_same_way() {
    let project = "\n-- package.json\n{}\n-- Procfile\nweb: node a.js\n-- .env.example\n";
    assert_has(
        &format!("{project}A=base\nB=$A/x\nC='${{A}}'"),
        &["B = \"base/x\"", "C = \"$${A}\""],
    );
    assert_has(
        &format!("{project}A=1\nB='open"),
        &["NO VARIABLE IS TAKEN", "line 2 of .env.example"],
    );
}
