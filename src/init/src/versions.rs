//! Chooses between the runner's own tools and an image, from the version that a project asks for.

use semver::{Version, VersionReq};

use crate::{
    project::Project,
    text::{capture, captures, regex},
};

/// A language, as far as its versions go.
pub struct Language {
    /// Its names in `.tool-versions` and `mise.toml`, as a pattern.
    pub tool: &'static str,
    /// The files that hold nothing but its version.
    pub version_files: &'static [&'static str],
    /// The command that prints the version on this machine.
    pub ask: &'static [&'static str],
    /// A command that shows its package manager, which distributions may ship apart from it.
    pub installer: Option<&'static [&'static str]>,
    /// The versions that have an image, the preferred one first.
    pub known: &'static [&'static str],
}

impl Language {
    /// The version that a version file in or above the project pins.
    pub fn pinned(&self, project: &Project<'_>) -> Option<String> {
        let in_own_file = |name: &&str| {
            let text = project.nearest_with(&[name])?.read(name);
            capture(r"^\s*(?:v|[a-z]+-)?(\d+(?:\.\d+){0,2})", &text)
        };
        let in_shared_file = |name: &str| {
            let text = project.nearest_with(&[name])?.read(name);
            let line = format!(r#"^(?:{})[ \t="']+(?:[a-z]+-)?(\d+(?:\.\d+){{0,2}})"#, self.tool);
            capture(&line, &text)
        };
        let shared = [".tool-versions", "mise.toml", ".mise.toml"];
        let own = self.version_files.iter().find_map(in_own_file);
        own.or_else(|| shared.into_iter().find_map(in_shared_file))
    }

    /// The version whose image the project needs. None if nothing is pinned, and this machine's
    /// own tool lies in all of `ranges`.
    pub fn choose(
        &self,
        project: &Project<'_>,
        pin: Option<String>,
        ranges: &[String],
    ) -> Option<String> {
        if let Some(pin) = self.pinned(project).or(pin) {
            return Some(pin);
        }
        let own = self.installed(project);
        if own.is_some_and(|own| ranges.iter().all(|range| allows(range, &own))) {
            return None;
        }
        Some(self.best(ranges))
    }

    /// The version that a build without an image would find, if it could install packages too.
    fn installed(&self, project: &Project<'_>) -> Option<String> {
        if let Some(installer) = self.installer {
            project.view.version(installer)?;
        }
        capture(r"(\d+(?:\.\d+)+)", &project.view.version(self.ask)?)
    }

    /// The preferred version within `ranges`. For one that is newer than all known ones, it is the
    /// first that the ranges name.
    pub fn best(&self, ranges: &[String]) -> String {
        let fits = |version: &&&str| ranges.iter().all(|range| allows(range, version));
        let known = self.known.iter().find(fits).map(|version| (*version).to_owned());
        let named = || capture(r"(\d+(?:\.\d+)?)", &ranges.join(" "));
        known.or_else(named).unwrap_or_else(|| self.known[0].to_owned())
    }
}

/// Whether `range`, in the notation of any package manager, allows `version`. A missing part of the
/// version counts as the newest. A range that cannot be read allows everything.
fn allows(range: &str, version: &str) -> bool {
    let mut parts = version.split('.').map(|part| part.parse().unwrap_or(0));
    let mut next = || parts.next().unwrap_or(999);
    let version = Version::new(next(), next(), next());
    let mut alternatives = range.split('|').filter(|it| !it.trim().is_empty()).peekable();
    let is_open = alternatives.peek().is_none();
    is_open || alternatives.any(|it| requirement(it).is_none_or(|it| it.matches(&version)))
}

fn requirement(range: &str) -> Option<VersionReq> {
    // `~= 3.11` and `~> 3.1` let the last part that is written grow.
    let range = regex(r"~[=>]\s*(\d+\.\d+)($|[^.\d])").replace_all(range, "^$1$2");
    let range = range.replace("~=", "~").replace("~>", "~").replace("==", "=");
    let mut comparisons = Vec::new();
    for found in captures(r"([<>=!~^]*\s*\d+(?:\.\d+){0,2})", &range) {
        let found = found.trim();
        if found.starts_with(|c: char| c.is_ascii_digit()) {
            comparisons.push(format!("={found}"));
        } else if !found.starts_with('!') {
            comparisons.push(found.to_owned());
        }
    }
    comparisons.join(", ").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::allows;

    #[test]
    fn ranges_of_all_package_managers_are_understood() {
        let cases = [
            (">=3.12,<4.0", "3.13", "3.11.7"),
            ("~=3.10", "3.13", "3.9"),
            ("~=3.10.2", "3.10", "3.11"),
            ("==3.11.*", "3.11.2", "3.12"),
            ("^20.19.0 || >=22.12.0", "22", "20.18.0"),
            (">= 18 <21", "20.1.0", "22"),
            ("~> 3.2", "3.4", "3.1"),
            ("^7.4|^8.0", "8.3", "7.3"),
        ];
        for (range, inside, outside) in cases {
            assert!(allows(range, inside) && !allows(range, outside), "{range}");
        }
        assert!(allows("", "1.0") && allows("lts", "1.0"));
    }
}
