//! `paths` and `paths_ignore`: the files whose change concerns a pipeline. Knows nothing of git.

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};

use crate::pipeline_file::read::Value;

/// The longest glob, and the most braces in it. Its compiler recurses into each, and a stack that
/// overflows ends the process.
const GLOB_BYTES_MAX: usize = 500;
const BRACES_MAX: usize = 32;

/// Decides by the names of the changed files whether a push concerns a pipeline.
///
/// Globs are those of the globset crate, where `*` and `?` stay within a folder and `**` crosses
/// folders. A push concerns the pipeline when some changed file matches one of `paths` (every file
/// does if there are none) and none of `paths_ignore`. In doubt a push concerns it, since an
/// unneeded build harms less than a missing one.
#[derive(Debug, Clone)]
pub struct PathFilter {
    /// None: every file.
    wanted: Option<GlobSet>,
    /// None: no file.
    ignored: Option<GlobSet>,
    is_broken: bool,
    /// Bytes of all globs from their first wildcard on.
    wild_bytes: u64,
}

impl PathFilter {
    /// The most [`Self::steps`] that are worth taking: milliseconds for ordinary globs, seconds for
    /// those that are made to be slow.
    pub(crate) const STEPS_MAX: u64 = 1 << 30;

    /// A filter from globs. With an invalid glob, every push concerns the pipeline.
    pub fn new(paths: &[String], paths_ignore: &[String]) -> Self {
        let (wanted, ignored) = (glob_set(paths), glob_set(paths_ignore));
        let is_broken = wanted.is_err() || ignored.is_err();
        let wild = |glob: &String| {
            glob.find(['*', '?', '[', '{']).map_or(0, |first| (glob.len() - first) as u64)
        };
        let wild_bytes = paths.iter().chain(paths_ignore).map(wild).sum();
        Self {
            wanted: wanted.ok().flatten(),
            ignored: ignored.ok().flatten(),
            is_broken,
            wild_bytes,
        }
    }

    /// The work of matching `paths` at worst. The author of a commit chooses both them and the
    /// globs.
    pub(crate) fn steps<'a>(&self, paths: impl IntoIterator<Item = &'a String>) -> u64 {
        self.wild_bytes.saturating_mul(paths.into_iter().map(|path| path.len() as u64).sum())
    }

    /// Whether a push that changed these files (relative to the repository, with `/`) concerns the
    /// pipeline. An empty list always does: it is of a first push, or of an empty commit that is
    /// meant to start a build.
    pub fn concerns(&self, changed: &[String]) -> bool {
        if self.is_broken || changed.is_empty() {
            return true;
        }
        let is_wanted =
            |path: &String| self.wanted.as_ref().is_none_or(|globs| globs.is_match(path));
        changed.iter().any(|path| is_wanted(path) && !self.ignores(path))
    }

    /// Whether `path` matches one of `paths_ignore`.
    pub(crate) fn ignores(&self, path: &str) -> bool {
        self.ignored.as_ref().is_some_and(|globs| globs.is_match(path))
    }
}

/// Reason for which a pattern is no glob.
#[derive(Debug, thiserror::Error)]
pub(super) enum GlobError {
    #[error("it has more than {GLOB_BYTES_MAX} bytes or {BRACES_MAX} pairs of braces")]
    TooLarge,
    #[error("{}", .0.kind())]
    Invalid(#[from] globset::Error),
}

pub(super) fn glob(pattern: &str) -> Result<globset::Glob, GlobError> {
    if pattern.len() > GLOB_BYTES_MAX || pattern.matches('{').count() > BRACES_MAX {
        return Err(GlobError::TooLarge);
    }
    Ok(GlobBuilder::new(pattern).literal_separator(true).backslash_escape(true).build()?)
}

/// Compiles globs. Unlike `Glob::compile_matcher` it does not panic at one that is too complex.
pub(super) fn glob_set(patterns: &[String]) -> Result<Option<GlobSet>, GlobError> {
    if patterns.is_empty() {
        return Ok(None);
    }
    let mut set = GlobSetBuilder::new();
    for pattern in patterns {
        set.add(glob(pattern)?);
    }
    Ok(Some(set.build()?))
}

/// A list of globs, refusing those that no file of a repository can match.
pub(super) fn read_globs(value: &Value<'_>, most: usize) -> Option<Vec<String>> {
    let mut globs = Vec::new();
    for item in value.items(r#"a list of globs such as ["services/shop/**"]"#, most)? {
        let text = item.text(r#""services/shop/**""#)?;
        let trimmed = text.trim_start_matches("./").trim_matches('/');
        if let Err(error) = glob(&text) {
            item.report("bad_glob", format!("`{text:.80}` is not a glob: {error}"), None);
            return None;
        }
        if trimmed.len() < text.len() {
            let fixed =
                if text.ends_with('/') { format!("{trimmed}/**") } else { trimmed.to_owned() };
            let message =
                format!("`{text}` matches no file: names are relative to the repository's root");
            item.report("bad_glob", message, Some(format!("write \"{fixed}\"")));
            return None;
        }
        globs.push(text);
    }
    Some(globs)
}

/// Whether `path` names a file within a repository in the one way in which git lists it.
pub(crate) fn is_repository_path(path: &str) -> bool {
    // To git, a colon in front begins options.
    let inside =
        !path.starts_with(':') && path.split('/').all(|part| !matches!(part, "" | "." | ".."));
    inside && path.len() <= 500 && !path.chars().any(char::is_control)
}

/// A list of the paths of pipeline files.
pub(super) fn read_dependencies(value: &Value<'_>, most: usize) -> Option<Vec<String>> {
    let example = r#""libs/money/swell.toml""#;
    let mut paths = Vec::new();
    for item in value.items("a list of the paths of pipeline files", most)? {
        let path = item.text(example)?;
        if !is_repository_path(&path) || path.contains('*') {
            let help = format!("write it from the repository's root, such as {example}");
            item.report(
                "bad_path",
                format!("`{path}` is not the path of a pipeline file"),
                Some(help),
            );
            return None;
        }
        paths.push(path);
    }
    Some(paths)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn concerns(paths: &[&str], ignore: &[&str], changed: &[&str]) -> bool {
        let owned = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        PathFilter::new(&owned(paths), &owned(ignore)).concerns(&owned(changed))
    }

    #[test]
    fn one_repository_feeds_many_pipelines() {
        let shop = ["services/shop/**", "libs/**"];
        assert!(concerns(&shop, &[], &["services/shop/src/main.c"]));
        assert!(concerns(&shop, &[], &["README.md", "libs/a.c"]));
        assert!(!concerns(&shop, &[], &["services/mail/main.c", "README.md"]));
        assert!(concerns(&[], &[], &["anything"]));
    }

    #[test]
    fn ignored_files_alone_do_not_build() {
        assert!(!concerns(&[], &["docs/**", "*.md"], &["docs/a/b.txt", "README.md"]));
        assert!(concerns(&[], &["docs/**", "*.md"], &["docs/a.txt", "main.c"]));
        assert!(concerns(&[], &["*.md"], &["src/NOTES.md"]), "`*` stays within a folder");
        assert!(!concerns(&["src/**"], &["**/*.md"], &["src/NOTES.md"]));
    }

    #[test]
    fn refused_glob_has_a_typed_reason() {
        assert!(matches!(glob(&"a".repeat(GLOB_BYTES_MAX + 1)), Err(GlobError::TooLarge)));
        assert!(matches!(glob("a["), Err(GlobError::Invalid(_))));
    }

    #[test]
    fn what_cannot_be_decided_builds() {
        assert!(concerns(&["a["], &[], &["b"]));
        assert!(concerns(&["src/**"], &["{"], &["b"]));
        assert!(concerns(&["src/**"], &["**"], &[]));
    }
}
