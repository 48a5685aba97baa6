//! Foresees what a build needs beyond its commands: higher limits, and other repositories.

use crate::{
    draft::Draft,
    project::{Project, without_comments},
    text::{capture, matches, quote},
};

/// The number of source files above which a bundler tends to need more than the default memory.
const SOURCES_MAX: usize = 400;
/// Commands that bundle JavaScript.
const BUNDLES: &str = r"\b(npm|pnpm|yarn|bun|ng|next|nuxt|vite|turbo|nx) [^&;\n]*\bbuild\b";
/// An instruction that copies the project's own code or the list of its dependencies.
const COPIES_CODE: &str =
    r"^(COPY|ADD) (--ch\S+ +)*(\./? |(\./)?(src|app|requirements|package|Gemfile|go\.mod|Cargo))";
/// Maximum number of submodules that are named.
const SUBMODULES_MAX: usize = 8;

/// Raises the limits of a build whose `commands` are likely to exceed the defaults.
pub fn raise_limits(draft: &mut Draft, context: &Project<'_>, commands: &str) {
    let commands = without_comments(commands);
    let sources = || context.find(r"\.([jt]sx?|vue|svelte)$").len();
    let why = if matches(BUNDLES, &commands) && sources() > SOURCES_MAX {
        "it bundles a large front end"
    } else if matches(r"\bgit clone\b", &commands) && !matches(COPIES_CODE, &commands) {
        "it builds another repository, and may need further hosts in build.network"
    } else {
        return;
    };
    draft.build.is_large = true;
    draft.check(format!(
        "the build gets more memory, disk and time than usual, because {why}; it waits for a \
         runner that has this much memory"
    ));
}

/// Names the submodules that this checkout lacks. The user may be unable to read them, and does not
/// notice that with Docker, which builds what is on the disk.
pub fn check_submodules(project: &Project<'_>, draft: &mut Draft) {
    let root = Project::new(project.view, "");
    for section in root.read(".gitmodules").split("[submodule").skip(1).take(SUBMODULES_MAX) {
        let Some(name) = capture(r#"\A *"(.+)"\]"#, section) else { continue };
        let Some(path) = capture(r"^\s*path *= *(.*\S)", section) else { continue };
        let is_here = root.read_ignored(&format!("{path}/.git")).is_some();
        if !is_here && !matches(r"^\s*update *= *none\b", section) {
            let key = quote(&format!("submodule.{name}.update"));
            draft.check(format!(
                "THE BUILD FAILS UNLESS IT CAN FETCH the submodule {path}, which is not checked \
                 out here. If it is private, give the pipeline a login, or leave it out: run \
                 `git config -f .gitmodules {key} none`, and commit that"
            ));
        }
    }
}
