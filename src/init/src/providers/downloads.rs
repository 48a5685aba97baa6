//! Finds the hosts from which a build downloads. It reaches only those that it lists.

use crate::{
    draft::Draft,
    project::Project,
    text::{matches, regex},
};

/// Maximum number of hosts that are listed.
const HOSTS_MAX: usize = 32;
/// GitHub, and the hosts to which it redirects downloads.
const GITHUB: [&str; 5] = [
    "github.com",
    "codeload.github.com",
    "objects.githubusercontent.com",
    "raw.githubusercontent.com",
    "release-assets.githubusercontent.com",
];
/// The files that say where dependencies come from.
const SOURCES: &str = concat!(
    r"^(package-lock\.json|yarn\.lock|pnpm-lock\.yaml|(Gemfile|uv|poetry|mix|Cargo)\.lock|",
    r"mix\.exs|requirements[\w/.-]*\.txt)$",
);
/// A dependency that comes from GitHub. Elixir's Tailwind fetches its program there.
const FROM_GITHUB: &str = concat!(
    r#"codeload\.github\.com|git\+\w+://(git@)?github\.com|\{:tailwind,|"#,
    r#"(remote:|git =|url =|:git,) "?https://github\.com/"#,
);
/// The instructions whose URLs no build requests. An argument counts if it names an archive.
const NO_DOWNLOAD: &str = r"(?i)\A\s*(LABEL|MAINTAINER|ENV|ARG|CMD|ENTRYPOINT|HEALTHCHECK)\s";

/// Lets the build reach the hosts that the Dockerfile `text` names.
pub fn allow(draft: &mut Draft, context: &Project<'_>, text: &str) {
    let text = regex(r"^\s*#.*\n").replace_all(text, "").replace("\\\n", " ");
    let downloads = |line: &&str| {
        !matches(NO_DOWNLOAD, line) || matches(r"^ARG .*\.(git|gz|xz|zip|deb)\b", line)
    };
    let lines = Vec::from_iter(text.lines().filter(downloads)).join("\n");
    let url =
        regex(r"\b(https?)://((?:[a-z0-9][a-z0-9-]{0,62}\.){1,6}[a-z]{2,24})(?:[/\s\x22']|$)");

    let mut hosts = Vec::new();
    for found in url.captures_iter(&lines) {
        if !matches(r"\.(localhost|local|internal)\z|\bexample\.\w+\z", &found[2]) {
            hosts.push(format!("{}{}", &found[2], if &found[1] == "http" { ":80" } else { "" }));
        }
    }
    // Most scripts that install a tool fetch it from there.
    if matches(r"https://(github\.com/|\S+install\S*\.sh\b)", &lines) {
        hosts.extend(GITHUB.map(str::to_owned));
    }
    if context.read("package.json").contains("prisma") {
        hosts.push("binaries.prisma.sh".to_owned());
    }

    add(draft, hosts);
    allow_dependencies(draft, context);
}

/// Lets the build fetch those dependencies of `project` that are in no registry.
pub fn allow_dependencies(draft: &mut Draft, project: &Project<'_>) {
    if project.find(SOURCES).iter().any(|path| matches(FROM_GITHUB, &project.read(path))) {
        add(draft, GITHUB.map(str::to_owned).into());
    }
}

fn add(draft: &mut Draft, hosts: Vec<String>) {
    for host in hosts {
        if !draft.build.hosts.contains(&host) && draft.build.hosts.len() < HOSTS_MAX {
            draft.build.hosts.push(host);
            draft.check("build.network lets the build reach the hosts that it downloads from");
        }
    }
}
