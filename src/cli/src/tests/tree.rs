//! The tree of commands: every command takes `--json`, has help, and is in one group of the help.

use std::collections::BTreeSet;

use clap::CommandFactory as _;

use crate::{Cli, Exit, help, parse};

/// Every command without subcommands, as it is typed, such as `pipeline ls`.
pub fn leaves() -> BTreeSet<String> {
    fn walk(command: &clap::Command, path: &str, found: &mut BTreeSet<String>) {
        let below: Vec<_> =
            command.get_subcommands().filter(|below| below.get_name() != "help").collect();
        if below.is_empty() {
            found.insert(path.trim().to_owned());
        }
        for command in below {
            walk(command, &format!("{path} {}", command.get_name()), found);
        }
    }

    let mut command = Cli::command();
    command.build();
    let mut found = BTreeSet::new();
    walk(&command, "", &mut found);
    found
}

#[test]
fn every_command_takes_json_and_documents_itself_and_its_arguments() {
    Cli::command().debug_assert();
    let mut command = Cli::command();
    command.build();
    // `swell runner` is a command by itself, too.
    for leaf in leaves().into_iter().chain(["runner".to_owned()]) {
        let mut at = &command;
        for word in leaf.split(' ') {
            at = at.find_subcommand(word).unwrap();
        }

        assert!(
            at.get_arguments().any(|argument| argument.get_long() == Some("json")),
            "{leaf} does not take --json"
        );

        let about = at.get_about().map(ToString::to_string).unwrap_or_default();
        let verb = about.split(' ').next().unwrap_or_default();
        assert!(
            verb.ends_with('s') && !about.ends_with('.'),
            "{leaf}: `{about}` does not say what it does"
        );

        for argument in at.get_arguments().filter(|argument| !argument.is_hide_set()) {
            let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
            assert!(
                help.split(' ').count() > 1,
                "{leaf} {}: `{help}` does not say what it is",
                argument.get_id()
            );
            assert!(
                !help.ends_with('.') && help.starts_with(char::is_uppercase),
                "{leaf} {}: `{help}`",
                argument.get_id()
            );
        }
    }
}

#[test]
fn mistyped_command_is_refused_with_suggestion() {
    let error = Cli::command().try_get_matches_from(["swell", "deply"]).unwrap_err();
    assert!(error.to_string().contains("'deploy'"), "{error}");
    assert_eq!(parse(["swell", "deply"]).unwrap_err(), Exit::Usage);
    assert_eq!(parse(["swell", "--version"]).unwrap_err(), Exit::Done);
}

#[test]
fn agent_with_url_as_server_is_refused_with_form_to_write() {
    let error = Cli::command()
        .try_get_matches_from(["swell", "agent", "--server", "http://10.0.0.1:7400"])
        .unwrap_err();
    assert!(
        error.to_string().contains("write HOST:PORT, such as 10.0.0.1:7400, without http://"),
        "{error}"
    );
}

#[test]
fn every_visible_command_is_in_exactly_one_group() {
    let tree = Cli::command();
    let mut visible: Vec<&str> = tree
        .get_subcommands()
        .filter(|below| !below.is_hide_set())
        .map(clap::Command::get_name)
        .collect();
    let mut grouped: Vec<&str> =
        help::GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, visible, "name each command once in `GROUPS` of src/cli/src/help.rs");
}

#[test]
fn short_help_matches_snapshot() {
    insta::assert_snapshot!(help::grouped(Cli::command()).term_width(80).render_help(), @r"
    Turns a git push into a healthy fleet, and a bad push back before users notice

    Usage: swell [OPTIONS] <COMMAND>

    Commands:
      Getting started  dev launch init validate schema login ui doctor
      Build            pipeline repo forge trigger build retry tests artifact
      Images           image registry package-host
      Deploy           plan deploy reconfigure undeploy flag run task
      Instances        restart scale data accessory
      Watch            status logs history diff events
      Steer a rollout  preview approve promote pause resume
      In an incident   why changes rollback abort hold override-freeze
      Environments     env fleet domain cert maintenance
      Access           team grant service-account token secret whoami audit
      Single sign-on   sso person logout
      Cluster          setup join cluster backup upgrade
      Roles            server runner agent gateway
      This program     config completion version

    Run `swell --help` to see what each does, or `swell COMMAND --help` for one.
    ");
}

#[test]
fn long_help_describes_each_command_below_the_title_of_its_group() {
    let tree = Cli::command();
    let shown = help::grouped(Cli::command())
        .try_get_matches_from(["swell", "--help"])
        .unwrap_err()
        .to_string();

    // Where lines break depends on the terminal.
    let words = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    for (title, names) in help::GROUPS {
        let line = |name: &&str| {
            format!(" {name} {}", tree.find_subcommand(name).unwrap().get_about().unwrap())
        };
        let section = format!("{title}:{}", names.iter().map(line).collect::<String>());
        assert!(words.contains(&section), "{section}\n\n{shown}");
    }

    assert!(
        words.contains("Global options: --json Print") && words.contains("Exit codes: 0 done"),
        "{shown}"
    );
    assert!(!words.contains("git-credential"), "{shown}");
}
