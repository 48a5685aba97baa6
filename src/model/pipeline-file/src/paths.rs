//! The keys `paths` and `paths_ignore`, which say which changed files affect a pipeline.

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};

use crate::read::Value;

/// Maximum length of a glob, and maximum number of braces in it. The glob compiler recurses into
/// each brace, and a stack overflow would abort the process.
const GLOB_BYTES_MAX: usize = 500;
const BRACES_MAX: usize = 32;

/// Decides from the names of the changed files whether a push affects a pipeline.
///
/// Globs follow the globset crate: `*` and `?` stay within a directory, and `**` crosses
/// directories. A push affects the pipeline if some changed file matches one of `paths` and none of
/// `paths_ignore`. If `paths` is empty, every file matches it. When in doubt, the push affects the
/// pipeline, because an unneeded build does less harm than a missing one.
#[derive(Debug, Clone)]
pub struct PathFilter {
    /// The compiled `paths`. None matches every file.
    wanted: Option<GlobSet>,
    /// The compiled `paths_ignore`. None matches no file.
    ignored: Option<GlobSet>,
    is_broken: bool,
    /// Total length of all globs in bytes, counted from each glob's first wildcard.
    wild_bytes: u64,
}

impl PathFilter {
    /// Maximum number of [`Self::steps`] to spend on matching. This takes milliseconds for ordinary
    /// globs, and seconds for globs crafted to be slow.
    pub const STEPS_MAX: u64 = 1 << 30;

    /// Creates a filter from globs. If any glob is invalid, every push affects the pipeline.
    pub fn new(paths: &[String], paths_ignore: &[String]) -> Self {
        let wanted = glob_set(paths);
        let ignored = glob_set(paths_ignore);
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

    /// The worst-case cost of matching `paths`. A commit's author controls both the paths and the
    /// globs.
    pub fn steps<'a>(&self, paths: impl IntoIterator<Item = &'a String>) -> u64 {
        self.wild_bytes.saturating_mul(paths.into_iter().map(|path| path.len() as u64).sum())
    }

    /// Whether a push that changed these files affects the pipeline. Paths are relative to the
    /// repository and use `/`.
    ///
    /// An empty list always affects the pipeline. It comes from a first push, or from an empty
    /// commit that is meant to start a build.
    pub fn concerns(&self, changed: &[String]) -> bool {
        if self.is_broken || changed.is_empty() {
            return true;
        }
        let is_wanted =
            |path: &String| self.wanted.as_ref().is_none_or(|globs| globs.is_match(path));
        changed.iter().any(|path| is_wanted(path) && !self.ignores(path))
    }

    /// Whether `path` matches one of `paths_ignore`.
    pub fn ignores(&self, path: &str) -> bool {
        self.ignored.as_ref().is_some_and(|globs| globs.is_match(path))
    }
}

/// Reason why a pattern is not a valid glob.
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

/// Compiles globs. Unlike `Glob::compile_matcher`, this does not panic on a glob that is too
/// complex.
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

/// Reads a list of globs, and refuses globs that could never match a file in a repository.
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

/// Whether `path` names a file within a repository, in the canonical form that git lists.
pub fn is_repository_path(path: &str) -> bool {
    // Git reads a leading colon as the start of pathspec options.
    let inside =
        !path.starts_with(':') && path.split('/').all(|part| !matches!(part, "" | "." | ".."));
    inside && path.len() <= 500 && !path.chars().any(char::is_control)
}

/// Reads a list of paths of pipeline files.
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
        assert!(concerns(&[], &["*.md"], &["src/NOTES.md"]), "`*` stays within a directory");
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
