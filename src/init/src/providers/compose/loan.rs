//! Lends the accessories of a Compose file for development to the application that another
//! provider describes, together with what leads the application to them.

use super::{
    super::dockerfile::DEVELOPS,
    builds,
    choice::Choice,
    convert::Converter,
    development::{self, is_tool, runs_mounted_source},
    entry::Entry,
    habits, leave_out, manual, name_service, pass_over,
    proxies::Proxies,
    read_entries,
};
use crate::{
    draft::{Draft, Service},
    listening,
    project::Project,
    providers::app::MIGRATES,
    text::{capture, literal, matches},
    variables::ForProduction,
};

/// Variables with which a developer turns off a protection, as `NAME=VALUE`.
const UNPROTECTS: &str = concat!(
    r"(?i)\A(\w*_)?(RATE_?LIMIT\w*|THROTTL\w+|CSRF\w*|CAPTCHA\w*|SECURE_COOKIES?|COOKIES?_SECURE)",
    r"=(false|no|off|0)\z",
);
/// Names whose meaning is the other way round.
const NEGATES: &str = "DISABLE|SKIP|EXEMPT|BYPASS|IGNORE|(^|_)NO_";

/// What the application takes from the file.
#[derive(Default)]
pub struct Loan {
    /// Its variables and its data, without those for development.
    pub application: Service,
    pub workers: Vec<Service>,
    /// The command that migrates its database.
    pub migration: Vec<String>,
    /// The entry point that precedes that command in the application's image.
    pub entry_point: Vec<String>,
    /// Whether the file gave accessories, so that no further ones are guessed.
    pub has_accessories: bool,
    /// The images of the file's stores, if it does not say how the application reaches them.
    pub tried: Vec<String>,
}

impl Loan {
    fn take_migration(&mut self, entry: &Entry<'_>, task: Service) {
        if let Some(image) = &entry.built
            && task.command.is_empty()
        {
            let words = image.summary.config.entrypoint.iter();
            self.entry_point = words.map(|word| literal(word)).collect();
        }
        self.migration = [task.command, task.args].concat();
    }
}

/// Adds the accessories of the project's Compose file to `draft`. None if there is no file for
/// development.
pub fn borrow(project: &Project<'_>, draft: &mut Draft) -> Option<Loan> {
    let choice = Choice::of(project)?;
    // The notes on the application's own service do not hold, so this draft collects them apart.
    let mut own = Draft { secrets: draft.secrets.clone(), ..Draft::default() };
    convert(project, &choice, &mut own, draft)
}

fn convert(
    project: &Project<'_>,
    choice: &Choice<'_>,
    own: &mut Draft,
    draft: &mut Draft,
) -> Option<Loan> {
    let model = choice.load(&mut ForProduction::new(own)).ok()?;
    let mut entries = read_entries(&choice.project, &model, own);
    builds::prefer_own_code(project, &mut entries, own);
    let is_own = |it: &Entry<'_>| {
        it.store().is_none() && !is_tool(it) && (it.built.is_some() || runs_mounted_source(it))
    };
    let rank = |it: &&Entry<'_>| (it.ports.is_empty(), it.built.is_none());
    let Some(main) = entries.iter().filter(|it| is_own(it)).min_by_key(rank) else {
        let stores = entries.iter().filter(|it| it.store().is_some()).filter_map(Entry::image);
        return Some(Loan { tried: stores.map(str::to_owned).collect(), ..Loan::default() });
    };
    if main.built.is_some() {
        development::why_it_yields(project, choice, &entries)?;
    }

    own.checks.clear();
    let proxies = Proxies::default();
    let converter = Converter {
        project: &choice.project,
        content: &model.content,
        entries: &entries,
        proxies: &proxies,
    };
    let is_accessory = |it: &&Entry<'_>| {
        !is_own(it)
            && !converter.is_one_shot(it)
            && converter.is_accessory(it, main.name)
            && !is_tool(it)
    };
    for entry in entries.iter().filter(is_accessory) {
        lend_accessory(&converter, entry, own, draft.build.dockerfile.is_some());
    }
    let mut loan = Loan { application: application(&converter, main, own), ..Loan::default() };
    for entry in entries.iter().filter(|it| it.name != main.name && !is_accessory(it)) {
        lend_process(&converter, entry, main, own, &mut loan);
    }

    if loan.migration.is_empty()
        && let Some(task) = manual::migration(project, main)
    {
        own.check(manual::note(&task));
        loan.take_migration(main, task);
    }

    if !loan.application.env.is_empty() {
        let names = Vec::from_iter(loan.application.env.keys().cloned()).join(", ");
        let origin = choice.origin();
        own.check(format!("these variables are from {origin}, which is for development: {names}"));
    }
    own.services.push(loan.application.clone());
    habits::generate_passwords(own);
    development::review(own);
    report_rest(&entries, main, own);
    super::name_secrets_in_notes(own);
    own.checks.iter().for_each(|note| draft.check(note));
    own.unused.iter().for_each(|note| draft.skip(note));
    draft.secrets = std::mem::take(&mut own.secrets);
    draft.left_out.append(&mut own.left_out);
    loan.has_accessories = !own.accessories.is_empty();
    draft.accessories.append(&mut own.accessories);
    draft.unset.append(&mut own.unset);
    Some(loan)
}

fn lend_accessory(converter: &Converter<'_>, entry: &Entry<'_>, own: &mut Draft, has_images: bool) {
    let Some(mut accessory) = name_service(own, entry) else { return };
    converter.convert_accessory(own, entry, &mut accessory);
    if development::is_risky(&accessory.command_line()) {
        accessory.command.clear();
        accessory.args.clear();
        own.skip(format!("{}.command: it is for development", entry.name));
    }
    // A file with a script builds no Dockerfile.
    if !has_images && let Some(build) = accessory.build.take() {
        accessory.image = Some(entry.base().to_owned());
        own.check(format!("{} IS NOT BUILT: {} runs its base image", build.path, entry.name));
    }
    own.accessories.push(accessory);
}

fn application(converter: &Converter<'_>, main: &Entry<'_>, own: &mut Draft) -> Service {
    let mut service = variables_of(converter, main, own);
    service.command.clear();
    service.args.clear();
    // Only its data counts. Its other mounts bring a developer's files into the container.
    converter.convert_mounts(&mut Draft::default(), main, &mut service);
    let port = listening::http_port(&main.published_ports());
    let ports = main.ports.iter().filter(|it| Some(it.number) == port);
    service.local_ports = ports.filter_map(|port| port.outer).collect();
    service
}

/// The command of `entry`, and those of its variables that hold in production too.
fn variables_of(converter: &Converter<'_>, entry: &Entry<'_>, own: &mut Draft) -> Service {
    let mut service = Service::named(entry.name);
    converter.convert_task(own, entry, &mut service);
    let is_tool_host =
        |host: &str| converter.entries.iter().any(|it| it.name == host && is_tool(it));
    let of_tools = service.env.iter().filter(|(_, value)| is_tool_host(value));
    let stems = of_tools.filter_map(|(name, _)| Some(name.rsplit_once('_')?.0));
    let ports_of_tools = Vec::from_iter(stems.map(|stem| format!("{stem}_PORT")));
    let is_for_development = |name: &String, value: &mut String| {
        let line = format!("{name}={value}");
        name == "PORT"
            || is_tool_host(value)
            || ports_of_tools.contains(name)
            || development::is_risky(&line)
            || matches(UNPROTECTS, &line) && !matches(NEGATES, name)
    };
    for (name, _) in service.env.extract_if(.., is_for_development) {
        own.skip(format!("{}: {name} is for development", entry.name));
    }
    service
}

fn lend_process(
    converter: &Converter<'_>,
    entry: &Entry<'_>,
    main: &Entry<'_>,
    own: &mut Draft,
    loan: &mut Loan,
) {
    let line = entry.command_line();
    let is_sibling = entry.has_image_of(main) && !line.is_empty();
    if is_tool(entry) || !is_sibling && runs_mounted_source(entry) {
        pass_over(own, entry.name, entry.keys, "it is a tool for development");
    } else if !is_sibling || !entry.published_ports().is_empty() {
        let why = "only `swell init --from compose` converts it";
        leave_out(own, entry.name, entry.keys, why);
    } else if let Some(word) = subcommand_for_production(converter.project, entry) {
        own.check(format!("{} runs `{word}`, because `{line}` is for development", entry.name));
        loan.workers.push(Service { args: vec![word], ..variables_of(converter, entry, own) });
    } else if matches(DEVELOPS, &line) || development::is_risky(&line) {
        leave_out(own, entry.name, entry.keys, "its command is for development");
    } else if !converter.is_one_shot(entry) {
        loan.workers.push(variables_of(converter, entry, own));
    } else if loan.migration.is_empty()
        && (matches(MIGRATES, &line) || entry.name.contains("migrat"))
    {
        let task = variables_of(converter, entry, own);
        loan.application.fill_variables(&task);
        loan.take_migration(entry, task);
    } else {
        leave_out(own, entry.name, entry.keys, "it runs once; add a task if production needs it");
    }
}

/// `worker`, if `entry` runs `dev_worker` and its entry point knows both.
fn subcommand_for_production(project: &Project<'_>, entry: &Entry<'_>) -> Option<String> {
    let word = capture(r"\Adev[_-](\w+)\z", &entry.command_line())?;
    entry.built.as_ref()?.subcommand(project, &word).map(|_| word)
}

/// Reports the values of the services that no step has taken.
fn report_rest(entries: &[Entry<'_>], main: &Entry<'_>, own: &mut Draft) {
    own.skip(format!("the build, the command, the ports and the mounted files of {}", main.name));
    for entry in entries {
        entry.keys["depends_on"].mark();
        entry.keys["restart"].mark();
        if entry.name == main.name {
            entry.keys["ports"].mark();
        }
        let paths = entry.keys.unmarked();
        if !paths.is_empty() {
            own.skip(format!("these keys of {}: {}", entry.name, paths.join(", ")));
        }
    }
}
