//! The providers, in the order in which they are tried. What a project declares about itself comes
//! before what its language suggests. `app` has the steps that those of a single application share.

mod app;
mod compose;
mod dockerfile;
mod downloads;
mod forwarded;
mod go;
mod java;
mod litefs;
mod node;
mod other;
mod php;
mod python;
mod ruby;
mod rust;
mod static_site;
mod workload;

use self::{app::App, compose::hide_all};
use crate::{
    address, address_rules::ServerFiles, draft::Draft, formats::Malformed, known_images,
    project::Project, text::matches, variables,
};

/// Why a provider made no draft.
pub enum Miss {
    /// The project has none of the provider's files.
    Absent,
    /// It has them, but they do not describe an application. The text tells the user why.
    Unusable(String),
    /// The same, but they kept the application from the public. The next provider must do so too.
    Guarded(String),
    /// One of them cannot be read. No other provider is tried, since it would ignore that file.
    Malformed(Malformed),
}

type Outcome = Result<Draft, Miss>;

struct Provider {
    name: &'static str,
    /// A pattern for the files that belong to it.
    files: &'static str,
    draft: fn(&Project<'_>) -> Outcome,
}

/// Node.js comes late, because projects in other languages use it for their assets.
const PROVIDERS: [Provider; 10] = [
    Provider { name: "compose", files: compose::FILES, draft: compose::draft },
    Provider { name: "dockerfile", files: dockerfile::FILES, draft: dockerfile::draft },
    Provider { name: "ruby", files: "^Gemfile$", draft: ruby::draft },
    Provider { name: "php", files: r"^composer\.json$", draft: php::draft },
    Provider { name: "python", files: python::FILES, draft: python::draft },
    Provider { name: "go", files: r"^go\.mod$", draft: go::draft },
    Provider { name: "rust", files: r"^Cargo\.toml$", draft: rust::draft },
    Provider { name: "java", files: r"^(pom\.xml|build\.gradle(\.kts)?)$", draft: java::draft },
    Provider { name: "node", files: r"^package\.json$", draft: node::draft },
    Provider { name: "static", files: r"^index\.html$", draft: static_site::draft },
];

/// Files that tell other platforms how to deploy the project.
const FOREIGN_FILES: &str = concat!(
    r"^(railway\.(json|toml)|(nixpacks|netlify)\.toml|Aptfile|railpack\.json|vercel\.json|",
    r"app\.yaml|serverless\.yml|Procfile\.\w+|fly[.-][\w.]+\.toml|config/deploy\.\w+\.yml)$",
);

/// The names of the providers, in the order in which they are tried.
pub fn provider_names() -> Vec<&'static str> {
    PROVIDERS.iter().map(|provider| provider.name).collect()
}

/// The draft of the first provider that recognizes `project`, or of the one that is `chosen`.
///
/// # Errors
/// Why the chosen provider does not apply, or which file is malformed.
pub fn draft(project: &Project<'_>, chosen: Option<&str>) -> Result<Draft, Miss> {
    let mut misses = Vec::new();
    let mut found = None;
    let mut last_resort: Option<(&str, Draft)> = None;
    let mut is_guarded = false;
    for provider in PROVIDERS.iter().filter(|it| chosen.is_none_or(|name| name == it.name)) {
        match (provider.draft)(project) {
            Ok(draft) if draft.yields.is_some() => {
                if last_resort.is_some() {
                    misses.extend(draft.yields.clone());
                }
                last_resort.get_or_insert((provider.name, draft));
            }
            Ok(draft) => {
                found = Some((provider.name, draft));
                break;
            }
            Err(Miss::Unusable(why)) => misses.push(why),
            Err(Miss::Guarded(why)) => {
                misses.push(why);
                is_guarded = true;
            }
            Err(Miss::Absent) => {}
            Err(malformed @ Miss::Malformed(_)) => return Err(malformed),
        }
    }
    if let (Some(_), Some((name, yielded))) = (&found, &last_resort) {
        misses.extend(yielded.yields.clone());
        let own = Vec::from_iter(yielded.services.iter().filter(|it| it.image.is_none()));
        let is_closed = !own.is_empty() && !own.iter().any(|it| it.is_public());
        is_guarded |= *name == "compose" && (is_closed || own.iter().any(|it| it.is_internal));
    }

    let (name, mut draft) = match found.or(last_resort) {
        Some(found) => found,
        None if chosen.is_some() => {
            return Err(misses.pop().map_or(Miss::Absent, Miss::Unusable));
        }
        None => ("", other::draft(project)),
    };
    if is_guarded {
        hide_all(&mut draft, "the Compose file did not publish the application to everybody");
    }
    if name != "compose"
        && let Some(doubt) = address_doubt(project, &draft)
    {
        hide_all(&mut draft, &doubt);
    }
    misses.into_iter().for_each(|why| draft.skip(why));
    report_unused_files(project, name, &mut draft);
    if !draft.build.run.is_empty() {
        let folder = Project::new(project.view, &draft.build.folder);
        let script = draft.build.run.join("\n");
        downloads::allow_dependencies(&mut draft, &folder);
        workload::raise_limits(&mut draft, &folder, &script);
    }
    workload::check_submodules(project, &mut draft);
    variables::check_guides(project, &mut draft);
    variables::settle_switches(&mut draft);
    if !["compose", "dockerfile"].contains(&name) {
        dockerfile::check_packages(project, &mut draft);
    }
    address::follow_domain(&mut draft);
    known_images::set_addresses(&mut draft);
    Ok(draft)
}

/// Why a single application may have admitted only some addresses.
fn address_doubt(project: &Project<'_>, draft: &Draft) -> Option<String> {
    let mut files = ServerFiles::new(project);
    match &draft.build.dockerfile {
        Some(build) => {
            files.add_build(&build.context, &Project::new(project.view, "").read(&build.path));
        }
        None => files.add(project, ".", ""),
    }
    files.doubt()
}

/// Lists the files that say how to build or deploy the project, and that the draft does not name.
fn report_unused_files(project: &Project<'_>, used: &str, draft: &mut Draft) {
    let mut named = [&draft.origin, &draft.unused.join(" ")].map(String::as_str).join(" ");
    let builds = draft.programs().filter_map(|service| service.build.as_ref());
    named.extend(builds.chain(&draft.build.dockerfile).map(|build| format!(" {}", build.path)));
    let is_named = |path: &str| {
        let is_it = |word: &str| word == path || project.locate(path).as_deref() == Some(word);
        named.split([' ', ',', ':']).any(is_it)
    };
    // An image's build uses the language's files in its own way.
    let is_image = ["compose", "dockerfile"].contains(&used);
    let candidates = &PROVIDERS[..if is_image { 2 } else { PROVIDERS.len() - 1 }];

    for path in project.files().into_iter().filter(|path| path.matches('/').count() <= 2) {
        let owner = || candidates.iter().find(|provider| matches(provider.files, path));
        if matches(FOREIGN_FILES, path) {
            draft.skip(path);
        } else if let Some(owner) = owner()
            && !is_named(path)
        {
            let reads_it = |other: Draft| other.origin.split([' ', ',']).any(|word| word == path);
            if owner.name != used && (owner.draft)(project).is_ok_and(reads_it) {
                draft.skip(format!("{path}; `swell init --force --from {}` tries it", owner.name));
            } else if is_image || owner.name != used {
                draft.skip(path);
            }
        }
    }
}

/// Adds what the application's language and framework suggest to an application in an image.
fn apply_habits(app: &mut App<'_>) {
    let languages =
        [ruby::habits, php::habits, python::habits, go::habits, rust::habits, java::habits];
    if !languages.iter().any(|habits| habits(app)) && !other::habits(app) {
        node::habits(app);
    }
}
