//! The top-level help, with the commands grouped by purpose. It refers to commands only by name.

use clap::Command;

/// The widest help text, in columns.
pub const WIDTH_MAX: usize = 110;

/// The title of each group, and its commands. Every visible command is in exactly one group.
pub const GROUPS: &[(&str, &[&str])] = &[
    ("Getting started", &["dev", "launch", "init", "validate", "schema", "login", "ui", "doctor"]),
    ("Build", &["pipeline", "repo", "forge", "trigger", "build", "retry", "tests", "artifact"]),
    ("Images", &["image", "registry", "package-host"]),
    ("Deploy", &["plan", "deploy", "reconfigure", "undeploy", "flag", "run", "task"]),
    ("Instances", &["restart", "scale", "data", "accessory"]),
    ("Watch", &["status", "logs", "history", "diff", "events"]),
    ("Steer a rollout", &["preview", "approve", "promote", "pause", "resume"]),
    ("In an incident", &["why", "changes", "rollback", "abort", "hold", "override-freeze"]),
    ("Environments", &["env", "fleet", "domain", "cert", "maintenance"]),
    ("Access", &["team", "grant", "service-account", "token", "secret", "whoami", "audit"]),
    ("Single sign-on", &["sso", "person", "logout"]),
    ("Cluster", &["setup", "join", "cluster", "backup", "upgrade"]),
    ("Roles", &["server", "runner", "agent", "gateway"]),
    ("This program", &["config", "completion", "version"]),
];

/// The end of `swell -h`.
const SHORT_END: &str =
    "Run `swell --help` to see what each does, or `swell COMMAND --help` for one.";

/// The end of `swell --help`.
const LONG_END: &str = "\
Exit codes:
  0  done                           6  stopped waiting, the work continues
  1  failed                         7  conflict or lock
  2  usage or configuration         8  not allowed
  3  failed and rolled back         9  no leader, or no server answers
  4  rollback failed               10  `plan` found changes
  5  waits for approval

The server is --addr, SWELL_ADDR, `addr` in a configuration file, or http://127.0.0.1:7400.
Run `swell config show --origin` to see which applies.";

/// Replaces the list of commands in the help of `root`, since clap has no headings for subcommands.
/// `-h` shows the names on one screen, and `--help` has a line for each command.
pub fn grouped(root: Command) -> Command {
    let short = overview(&root) + SHORT_END;
    let long = descriptions(&root) + LONG_END;
    root.help_template("{about-with-newline}\n{usage-heading} {usage}{after-help}")
        .after_help(short)
        .after_long_help(long)
}

/// One line for each group.
fn overview(root: &Command) -> String {
    let header = root.get_styles().get_header();
    let width = GROUPS.iter().map(|(title, _)| title.len()).max().unwrap_or_default();
    let lines: Vec<String> = GROUPS
        .iter()
        .map(|(title, names)| format!("  {title:width$}  {}", names.join(" ")))
        .collect();
    format!("{header}Commands:{header:#}\n{}\n\n", lines.join("\n"))
}

/// One section for each group, and one for the options. Each section is rendered as the help of a
/// temporary command, so that clap aligns and wraps it.
fn descriptions(root: &Command) -> String {
    let header = root.get_styles().get_header();
    let section = |title: &str, content: Command| {
        let mut content =
            content.disable_help_flag(true).disable_help_subcommand(true).max_term_width(WIDTH_MAX);
        format!("{header}{title}:{header:#}\n{}\n", content.render_help().ansi())
    };
    let mut text = String::new();
    for (title, names) in GROUPS {
        let commands = names.iter().filter_map(|name| root.find_subcommand(name));
        let lines = commands.map(|full| {
            Command::new(full.get_name().to_owned())
                .about(full.get_about().cloned().unwrap_or_default())
        });
        text += &section(
            title,
            Command::new("swell").subcommands(lines).help_template("{subcommands}"),
        );
    }

    text + &section(
        "Global options",
        Command::new("swell").args(root.get_arguments().cloned()).help_template("{options}"),
    )
}
