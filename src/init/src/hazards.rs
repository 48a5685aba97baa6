//! Finds what a project should not take to production unnoticed. It also judges a pipeline file
//! that was edited or written by hand, but knows nothing of what an image or a mounted file sets.

use std::collections::BTreeMap;

use swell_pipeline_file::{PipelineFile, Service};

use crate::{
    file_edits::rest_of_line,
    project::{Project, View},
    providers,
    request::Request,
    text::{capture, captures, matches, printable, regex},
    variables::switch_in,
};

/// How a provider begins its note on a debug mode that no pipeline file can turn off.
pub(crate) const DEBUG_IN_CODE: &str = "VISITORS SEE YOUR CODE: ";

/// Variables that turn on a mode for development: patterns of the name, and of the value.
const DEBUG_VARIABLES: [(&str, &str); 6] = [
    ("(.*_)?(DEBUG|RELOAD)(_?MODE|_ENABLED)?", "true|yes|on|1"),
    ("(.*_)?(ENV|ENVIRONMENT)", "dev|develop|development|local|test|debug"),
    ("(.*_)?MODE", "(.*,)?(dev|develop|development|debug)(,.*)?"),
    (".*PROFILES?(_ACTIVE)?", "(.*, *)?(dev|development|local|test)(,.*)?"),
    ("(.*_)?DEV(ELOPMENT)?(_MODE)?", "true|yes|on|1"),
    (
        "(.*_)?(SETTINGS(_MODULE)?|CONFIG|CONFIGURATION)",
        r"([\w.]*[._])?(dev|develop|development|local|test|testing|debug)(_?settings|config)?",
    ),
];
/// Variables that only name an environment in the reports of a monitoring service.
const LABELS: &str = r"\A(SENTRY|DD|NEW_RELIC|ROLLBAR|HONEYBADGER|OTEL|ELASTIC_APM)_";

/// Servers for development, and options that start a debugger or reload the code.
const DEBUG_WORDS: &str = concat!(
    r#"(?:^|[\s"'=/;&])("#,
    r"runserver(?:_plus)?|flask(?: --?[a-zA-Z-]+(?:[ =][^\s-]\S*)?)* run|artisan serve|",
    r"(?:npm|yarn|pnpm|bun|deno)(?: run| task)? (?:dev|watch|dev:\S+|start:(?:dev|debug))|",
    r"(?:next|nuxt|nuxi|astro|vite|remix|fastapi) dev|vite (?:serve|--host|--port)|vite$|",
    r"ng serve|webpack serve|webpack-dev-server|vue-cli-service serve|react-scripts start|",
    r"gatsby develop|nodemon|ts-node-dev|(?:dotnet|cargo|tsx) watch|bin/dev|start-dev|",
    r"dev_?server|debugpy|-agentlib:jdwp|--inspect(?:-brk)?|--(?:debug|reload|dev)(?:=true)?|",
    r"--settings[= ][\w.]*[._](?:dev|development|local|test)|",
    r"(?:-e|--env|--environment)[= ](?:dev|development)",
    r#")(?:$|[\s"';&]|=[\dt][\d.:r])"#,
);

/// Settings with which a database loses confirmed writes, or its files, when its machine crashes.
const WITHOUT_FSYNC: &str = concat!(
    r#"(?i)(\w*(?:fsync|full[_-]page[_-]writes)["']? *= *["']?(?:off|false|no|0)\b|"#,
    r"\bpostgres(?: [^;&|\n]*)? (?-i:-F)\b|innodb[_-]flush[_-]log[_-]at[_-]trx[_-]commit *= *0|",
    r"innodb[_-]flush[_-]method *= *nosync|skip[_-]innodb[_-]doublewrite|",
    r"innodb[_-]doublewrite *= *(?:off|0)\b|appendfsync no\b|--nojournal|--unsafe-no-fsync|",
    r"eatmydata)",
);

/// The comment that `swell init` writes for a service that it could not convert.
const LEFT_OUT: &str = r"^[ \t]*# left out: ([^:\n]+): *(.*)$";

/// The kinds of hazards, each of which the user accepts separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HazardKind {
    /// A mode for development, which may show secrets or run code for any visitor.
    Debug,
    /// A database that does not make its writes durable.
    NoFsync,
    /// A service of the project that the file lacks.
    LeftOut,
}

/// One reason not to deploy a pipeline file as it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hazard {
    pub kind: HazardKind,
    /// The service or accessory.
    pub service: String,
    /// The setting as the file has it, or why the service was left out.
    pub detail: String,
}

impl HazardKind {
    /// The flag with which a launch accepts it.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Debug => "--allow-debug",
            Self::NoFsync => "--allow-no-fsync",
            Self::LeftOut => "--allow-left-out",
        }
    }
}

/// The hazards of deploying the pipeline file `text` to `environment`, ordered by kind. An invalid
/// file has none, because it cannot be deployed.
pub fn hazards(text: &str, environment: &str) -> Vec<Hazard> {
    let Ok(file) = PipelineFile::parse(text) else { return Vec::new() };
    let mut found = left_out(text, &file);

    let of_environment = file.environment.iter().find(|(name, _)| name.as_str() == environment);
    for (name, service) in &file.service {
        let mut env = service.env.clone();
        env.extend(of_environment.into_iter().flat_map(|(_, settings)| settings.env.clone()));
        found.extend(of_program(name.as_str(), service, &env));
    }
    for (name, accessory) in &file.accessory {
        found.extend(of_program(name.as_str(), accessory, &accessory.env));
    }
    for (name, program) in file.named_programs() {
        found.extend(development_target(text, &file, name.as_str(), program));
    }
    found.sort();
    found.dedup();
    found
}

/// The debug modes that the project's code turns on. The project is reread, so a mode no longer
/// counts once the code is mended.
pub fn hazards_in_code(view: &dyn View, request: &Request, file: &PipelineFile) -> Vec<Hazard> {
    let project = Project::new(view, &request.folder);
    let Ok(draft) = providers::draft(&project, request.provider.as_deref()) else {
        return Vec::new();
    };
    let Some((name, service)) = file.service.iter().find(|(_, it)| it.image.is_none()) else {
        return Vec::new();
    };

    // The notes are about the settings that the draft would run with.
    let of_environment = file.environment.iter().filter(|(name, _)| {
        request.environment.as_deref().is_some_and(|launched| name.as_str() == launched)
    });
    let variables = of_environment.flat_map(|(_, settings)| &settings.env).chain(&service.env);
    let variables = Vec::from_iter(variables);
    if let Some(&(key, chosen)) = variables.iter().find(|(key, _)| key.ends_with("SETTINGS_MODULE"))
        && draft.services.iter().all(|drafted| drafted.env.get(key) != Some(chosen))
    {
        return Vec::new();
    }

    let notes = draft.checks.iter().filter_map(|note| note.strip_prefix(DEBUG_IN_CODE));
    let is_set = |switch: String| variables.iter().any(|(key, _)| **key == switch);
    let notes = notes.filter(|note| !switch_in(note).is_some_and(is_set));
    let hazard = |note| Hazard {
        kind: HazardKind::Debug,
        service: name.to_string(),
        detail: printable(note),
    };
    notes.map(hazard).collect()
}

/// A comment no longer counts once somebody has added its service.
fn left_out(text: &str, file: &PipelineFile) -> Vec<Hazard> {
    let comments = regex(LEFT_OUT);
    let hazards = comments.captures_iter(text).map(|comment| Hazard {
        kind: HazardKind::LeftOut,
        service: printable(&comment[1]),
        detail: printable(&comment[2]),
    });
    hazards
        .filter(|it| file.named_programs().all(|(name, _)| name.as_str() != it.service))
        .collect()
}

fn of_program(name: &str, program: &Service, env: &BTreeMap<String, String>) -> Vec<Hazard> {
    // A script can set variables, and a variable can hold options.
    let command = program.own_words().join(" ");
    let mut variables: Vec<String> = env.iter().map(|(name, it)| format!("{name}={it}")).collect();
    variables.extend(captures(r#"\b([A-Z][A-Z0-9_]*=["']?[^\s"';&]+)"#, &command));
    let options = env.iter().filter(|(name, _)| matches("OPT|ARG|FLAGS|CMD|COMMAND", name));
    let options = options.fold(command.clone(), |all, (_, value)| format!("{all}\n{value}"));

    let mut debug = captures(DEBUG_WORDS, &options);
    debug.extend(variables.iter().filter(|it| is_debug_variable(it)).cloned());
    let without_fsync = captures(WITHOUT_FSYNC, &format!("{command}\n{}", variables.join("\n")));

    let hazard = |kind, detail: &String| Hazard {
        kind,
        service: name.to_owned(),
        detail: printable(detail),
    };
    let debug = debug.iter().map(|detail| hazard(HazardKind::Debug, detail));
    debug.chain(without_fsync.iter().map(|detail| hazard(HazardKind::NoFsync, detail))).collect()
}

/// Whether `NAME=VALUE` turns on a mode for development.
pub(crate) fn is_debug_variable(assignment: &str) -> bool {
    let Some((name, value)) = assignment.split_once('=') else { return false };
    let value = value.trim_matches([' ', '"', '\'']);
    let is_whole = |pattern: &str, text: &str| matches(&format!(r"(?i)\A(?:{pattern})\z"), text);
    let mut rules = DEBUG_VARIABLES.iter();
    !matches(LABELS, name) && rules.any(|rule| is_whole(rule.0, name) && is_whole(rule.1, value))
}

/// The stage for development that the image of `program` is built from. Only the name shows that,
/// so a comment in `text` can deny it.
fn development_target(
    text: &str,
    file: &PipelineFile,
    name: &str,
    program: &Service,
) -> Option<Hazard> {
    let (target, path) = match (&program.build, &program.image) {
        (Some(build), _) => (build.target.as_ref()?, vec!["service", name, "build", "target"]),
        (None, None) => (file.build.target.as_ref()?, vec!["build", "target"]),
        (None, Some(_)) => return None,
    };
    if matches(r"#\s*fit for production", rest_of_line(text, &path).unwrap_or_default()) {
        return None;
    }
    let stage = capture(r"(?i)\A((?:.*[_-])?(?:dev|development|debug)(?:[_-]envs?)?)\z", target)?;
    let detail = printable(&format!("target = \"{stage}\""));
    Some(Hazard { kind: HazardKind::Debug, service: name.to_owned(), detail })
}

#[cfg(test)]
mod tests {
    use super::{HazardKind::*, *};

    /// The kinds of hazards of a service with `keys`.
    fn kinds(keys: &str) -> Vec<HazardKind> {
        let text = format!("[service.web]\nimage = 'app'\n{keys}");
        assert!(PipelineFile::parse(&text).is_ok(), "{keys}");
        hazards(&text, "production").into_iter().map(|hazard| hazard.kind).collect()
    }

    fn variable(assignment: &str) -> String {
        format!("env.{}'", assignment.replacen('=', " = '", 1))
    }

    fn script(line: &str) -> String {
        format!("command = ['sh', '-c', '{line}']")
    }

    #[test]
    fn modes_for_development_are_found_in_variables_and_commands() {
        let variables = [
            "DEBUG=True",
            "FLASK_DEBUG=1",
            "NODE_ENV=development",
            "APP_ENV=local",
            "ASPNETCORE_ENVIRONMENT=Development",
            "GIN_MODE=debug",
            "SPRING_PROFILES_ACTIVE=mysql,dev",
            "DJANGO_SETTINGS_MODULE=bakery.settings.dev",
            "APP_SETTINGS=config.DevelopmentConfig",
            "NODE_OPTIONS=--inspect=0.0.0.0:9229",
            "JAVA_OPTS=-agentlib:jdwp=transport=dt_socket",
        ];
        let commands = [
            "python manage.py runserver 0.0.0.0:8000",
            "flask --app shop run",
            "npm ci && npm run dev",
            "node_modules/.bin/vite --host",
            "uvicorn app:app --reload",
            "RAILS_ENV=development exec puma",
            "rails server -e development",
            "gunicorn --settings=shop.settings.local",
        ];
        for keys in variables.map(variable).into_iter().chain(commands.map(script)) {
            assert_eq!(kinds(&keys), [Debug], "{keys}");
        }
        assert_eq!(kinds("args = ['dev_server']"), [Debug]);
    }

    #[test]
    fn settings_for_production_are_no_hazard() {
        let variables = [
            "DEBUG=False",
            "DEBUG=shop:mail",
            "LOG_LEVEL=debug",
            "NODE_ENV=production",
            "STORAGE_MODE=local",
            "SENTRY_ENVIRONMENT=dev",
            "CONFIG=/usr/local",
            "DJANGO_SETTINGS_MODULE=latest.settings",
            "GREETING=npm run dev",
        ];
        let commands = [
            "npm run start >/dev/null",
            "vite build",
            "flask db upgrade && gunicorn run:app",
            "uv run --no-sync app --debug=false --device=1",
            "postgres -c fsync=on -f s",
        ];
        for keys in variables.map(variable).into_iter().chain(commands.map(script)) {
            assert_eq!(kinds(&keys), [], "{keys}");
        }
    }

    #[test]
    fn variables_of_the_launched_environment_count_and_those_of_others_do_not() {
        assert_eq!(kinds("env.DEBUG = '1'\n[environment.production]\nenv.DEBUG = '0'"), []);
        assert_eq!(kinds("[environment.production]\nenv.DEBUG = '1'"), [Debug]);
        assert_eq!(kinds("[environment.staging]\nenv.DEBUG = '1'"), []);
    }

    #[test]
    fn image_from_a_stage_for_development_is_found() {
        let text = "[service.web]\nbuild = { context = 'web', target = 'dev-envs' }";
        assert_eq!(hazards(text, "production")[0].detail, "target = \"dev-envs\"");
    }

    #[test]
    fn database_without_fsync_is_found() {
        let settings = [
            "args = ['postgres', '-c', 'fsync=off']",
            "args = ['postgres', '-N', '9', '-F']",
            "env.POSTGRESQL_FSYNC = 'off'",
            "args = ['--innodb-flush-log-at-trx-commit=0']",
        ];
        for keys in settings {
            assert_eq!(
                kinds(&format!("[accessory.db]\nimage = 'db'\n{keys}")),
                [NoFsync],
                "{keys}"
            );
        }
    }

    #[test]
    fn service_counts_as_left_out_until_the_file_has_it() {
        let text = "# left out: web: old\r\n# left out: cron: it needs: a socket\r\n\
                    [service.web]\r\nimage = 'app'";
        let cron =
            Hazard { kind: LeftOut, service: "cron".into(), detail: "it needs: a socket".into() };
        assert_eq!(hazards(text, "production"), [cron]);
    }
}
