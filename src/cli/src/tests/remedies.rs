//! Parses the command line of every kind of remedy with the real tree of commands.

use clap::Parser as _;
use serde_json::{Value, from_value, json};
use swell_api::remedy::RemedyView;
use swell_records::remedy::Remedy;

use crate::Cli;

/// The variants of `Remedy` whose arguments are another enum, as paths.
const GROUPS: &[&[&str]] =
    &[&[], &["repeat"], &["manage"], &["look"], &["look", "list"], &["wait"], &["step"], &["data"]];

/// Commands that can be refused. The options of a `Repeat` must fit one of them.
const REFUSABLE: &[&str] = &[
    "swell deploy shop",
    "swell rollback shop",
    "swell fleet drain web-1",
    "swell data reset shop",
    "swell data restore shop",
    "swell domain add shop.example shop/production/web",
    "swell repo create shop",
    "swell secret set token",
    "swell secret rm token",
    "swell accessory apply shop+db",
    "swell cluster remove 2",
];

/// What a person would type for the placeholders that do not take just any word.
const TYPED: &[(&str, &str)] = &[
    ("ADDRESS", "https://git.example/"),
    ("BUILD", "b42"),
    ("COMMIT", "0123456789012345678901234567890123456789"),
    ("DECISION", "retry"),
    ("HASH", "0123456789012345678901234567890123456789012345678901234567890123"),
    ("LOCATION", "/mnt/backups"),
    ("RELEASE", "shop@3"),
    ("ROLE", "agent"),
    ("ROLLOUT", "r7"),
    ("TASK", "j7"),
    ("URL", "https://git.example/"),
];

/// Values for the variants that have one argument. A variant gets the first that it accepts.
fn single_arguments() -> Vec<Value> {
    let texts = ["shop", "shop/production", "shop@3", "r7", "j7", "t3f9a0c51d27e", "skip", "10s"];
    let others = [json!(7), json!(["shop"]), json!({ "rollout": "r7" }), volume()];
    texts.map(Value::from).into_iter().chain(others).collect()
}

fn volume() -> Value {
    json!({ "key": { "deployment": "shop/production", "id": 7 }, "service": "db", "from": "web-1" })
}

/// Values for the fields of variants, by the name of the field.
fn fields() -> Value {
    json!({
        "accessory": "shop+db/production",
        "allow_outage": true,
        "consent": { "allows_empty_data": true, "allows_older": true },
        "data": "copied",
        "decision": "succeeded",
        "deployment": "shop/production",
        "environment": "production",
        "flag": "new-cart",
        "force": true,
        "from": "staging",
        "git_ref": "refs/heads/main",
        "host": "shop.example",
        "instances": 2,
        "labels": { "disk": "ssd", "tier": "db" },
        "name": "shop/token",
        "other": "staging",
        "pattern": "release/*",
        "pipeline": "shop",
        "protected": "production",
        "release": "shop@3",
        "repository": "shop",
        "rollout": "r7",
        "select": { "tier": "db" },
        "service": "web",
        "snapshot": 7,
        "target": "web-1",
        "task": "j7",
        "team": "payments",
        "uploader": "paula",
        "version": 2,
        "volume": volume(),
        "window": "weekend",
    })
}

/// Examples of options that [`fields`] cannot give to every variant.
fn further_examples() -> Vec<Value> {
    let deployment = "shop/production";
    vec![
        json!({ "deploy": { "deployment": deployment, "consent": { "migration": "run" } } }),
        json!({ "roll_back": { "deployment": deployment, "to": "shop@3" } }),
        json!({ "move_data": { "deployment": deployment, "service": "db", "to": "web-1", "data": "empty" } }),
        json!({ "resolve_task": { "task": "j7" } }),
        json!({ "label": { "target": "web-1", "labels": {} } }),
        json!({ "repeat": { "migration": "run" } }),
    ]
}

fn parse_in(group: &[&str], variant: Value) -> serde_json::Result<Remedy> {
    from_value(group.iter().rev().fold(variant, |inner, name| json!({ *name: inner })))
}

/// The names of the variants in `group`. serde lists them when it meets an unknown one.
fn variants(group: &[&str]) -> Vec<String> {
    let error = parse_in(group, json!("?")).unwrap_err().to_string();
    let names: Vec<String> = error.split('`').skip(3).step_by(2).map(str::to_owned).collect();
    assert!(names.len() > 3, "no variants in: {error}");
    names
}

/// An example of every variant. Fails for a variant that accepts none of the values above.
fn examples() -> Vec<Remedy> {
    let mut examples: Vec<Remedy> =
        further_examples().into_iter().map(|example| from_value(example).unwrap()).collect();
    for group in GROUPS {
        for name in variants(group) {
            let path = [*group, &[name.as_str()][..]].concat();
            if GROUPS.contains(&path.as_slice()) {
                continue;
            }
            let arguments = single_arguments().into_iter().chain([fields()]);
            let mut forms = [json!(name)]
                .into_iter()
                .chain(arguments.map(|given| json!({ name.as_str(): given })));
            let example = forms.find_map(|form| parse_in(group, form).ok());
            examples.push(
                example.unwrap_or_else(|| {
                    panic!("{path:?} has no example: add its fields to `fields`")
                }),
            );
        }
    }
    examples
}

/// Parses `line` as a person would type it: without quotes, and with values for its placeholders.
fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split(' ').map(|word| {
        match TYPED.iter().find(|(placeholder, _)| *placeholder == word) {
            Some((_, typed)) => (*typed).to_owned(),
            None => word.trim_matches('\'').to_lowercase(),
        }
    }))
}

#[test]
fn command_line_of_every_remedy_can_be_typed() {
    let mut faults = Vec::new();
    for remedy in examples() {
        let view = RemedyView::from(&remedy);
        if let Some(command) = &view.command
            && let Err(error) = parse(command)
        {
            faults.push(format!("{command}: {error}"));
        }
        if let Some(options) = &view.options
            && !REFUSABLE.iter().any(|command| parse(&format!("{command} {options}")).is_ok())
        {
            faults.push(format!("no command takes {options}"));
        }
    }
    assert!(faults.is_empty(), "these cannot be typed:\n{}", faults.join("\n"));
}
