//! Decides which pipeline files of a repository a push affects, using their path filters and the
//! filters of the files that they depend on. When in doubt, a file counts as affected, because an
//! unneeded build does less harm than a missing one. The caller reads the files from git.

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::{PathFilter, PipelineFile};
use swell_records::{build::Resources, pipeline::SkipReason};

use crate::source::push::{PushDecision, PushedFile};

/// Maximum number of rounds of reading files for one push. There is one initial round, plus one for
/// each level of dependencies that have no pipeline of their own.
const ROUNDS_MAX: usize = 16;

/// Limits on dependencies that have no pipeline of their own: the total bytes that are parsed, and
/// the number of files that are read.
const DEPENDENCY_BYTES_MAX: usize = 4 << 20;
const DEPENDENCIES_MAX: usize = 500;

/// The pipeline files at a pushed commit that have been read so far.
#[derive(Debug, Default)]
pub struct AffectedFiles {
    /// Paths that changed since the last considered commit. None if they are unknown, such as after
    /// a force push.
    changed: Option<Vec<String>>,
    /// The files that belong to pipelines. Once a file has been found, its value is the resources
    /// that it asks for.
    wanted: BTreeMap<String, Option<Resources>>,
    /// Every file that has been or will be read, mapped to the files that depend on it.
    dependents: BTreeMap<String, Vec<String>>,
    /// Files whose own filter the push does not match.
    unmatched: BTreeSet<String>,
    unread: Vec<String>,
    rounds: usize,
    dependency_bytes: usize,
    /// Matching steps spent on the filters of all dependencies. Together they share the step limit
    /// of a single filter.
    dependency_steps: u64,
}

impl AffectedFiles {
    /// Begins with the `files` of a repository's pipelines.
    pub fn new(files: BTreeSet<String>, changed: Option<Vec<String>>) -> Self {
        Self {
            changed,
            wanted: files.iter().map(|path| (path.clone(), None)).collect(),
            dependents: files.iter().map(|path| (path.clone(), Vec::new())).collect(),
            unread: files.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Returns the paths to read next. Each path is returned only once. None when enough has been
    /// read to decide.
    pub fn take_unread(&mut self) -> Option<Vec<String>> {
        self.rounds += 1;
        (self.rounds <= ROUNDS_MAX && !self.unread.is_empty())
            .then(|| std::mem::take(&mut self.unread))
    }

    /// Adds a file that was found in the commit.
    pub fn add(&mut self, path: &str, file: PushedFile<'_>) {
        let parsed = match file {
            PushedFile::TooLarge => None,
            PushedFile::Text(text) if self.wanted.contains_key(path) => {
                PipelineFile::parse(text).ok()
            }
            PushedFile::Text(text) => {
                self.dependency_bytes += text.len();
                if self.dependency_bytes <= DEPENDENCY_BYTES_MAX {
                    PipelineFile::parse(text).ok()
                } else {
                    None
                }
            }
        };

        if let Some(resources) = self.wanted.get_mut(path) {
            *resources = Some(
                parsed.as_ref().map(|file| Resources::asked_by(&file.build)).unwrap_or_default(),
            );
        }

        // An invalid file is built anyway, so that the failed build shows the error where people
        // look for it.
        let Some(file) = parsed else { return };
        let Some(changed) = &self.changed else { return };
        let filter = file.path_filter();
        let mut steps = filter.steps(changed);
        if !self.wanted.contains_key(path) {
            self.dependency_steps += steps;
            steps = self.dependency_steps;
        }

        // The pipeline file says how to build and what to run, so it counts as one of its own
        // `paths`.
        let is_itself_changed =
            || changed.iter().any(|changed| changed == path) && !filter.ignores(path);
        if steps > PathFilter::STEPS_MAX || filter.concerns(changed) || is_itself_changed() {
            return;
        }

        for dependency in file.depends_on {
            if !self.dependents.contains_key(&dependency) {
                if self.dependents.len() >= self.wanted.len() + DEPENDENCIES_MAX {
                    return;
                }
                self.unread.push(dependency.clone());
            }
            self.dependents.entry(dependency).or_default().push(path.to_owned());
        }
        self.unmatched.insert(path.to_owned());
    }

    /// Returns the decision for each file that belongs to a pipeline.
    pub fn decisions(self) -> BTreeMap<String, PushDecision> {
        let Self { wanted, dependents, mut unmatched, .. } = self;
        let mut concerned: Vec<&String> =
            dependents.keys().filter(|path| !unmatched.contains(*path)).collect();
        while let Some(path) = concerned.pop() {
            concerned.extend(
                dependents
                    .get(path)
                    .into_iter()
                    .flatten()
                    .filter(|dependent| unmatched.remove(*dependent)),
            );
        }

        let decide = |(path, resources): (String, Option<Resources>)| match resources {
            None => (path, PushDecision::Skip(SkipReason::NoPipelineFile)),
            Some(_) if unmatched.contains(&path) => {
                (path, PushDecision::Skip(SkipReason::NoMatchingPath))
            }
            Some(resources) => (path, PushDecision::Build(resources)),
        };
        wanted.into_iter().map(decide).collect()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::{
        collection::{btree_set, vec},
        prelude::*,
    };
    use swell_values::units::ByteSize;

    use super::*;

    #[test]
    fn push_is_built_when_its_filter_cannot_be_evaluated_and_skipped_when_it_does_not_concern_the_pipeline()
     {
        let file = "paths = [\"services/shop/**\"]\n[build]\nrun = \"make\"\ncpu = 1.5\nmemory = \"2GiB\"\n";
        let asked = PushDecision::Build(Resources { cpu_millis: 1500, memory: ByteSize(2 << 30) });
        let decide = |file, changed: Option<&[&str]>| {
            let changed: Option<Vec<String>> =
                changed.map(|paths| paths.iter().map(|path| (*path).to_owned()).collect());
            let mut affected = AffectedFiles::new(["a".to_owned()].into(), changed);
            affected.add("a", file);
            affected.decisions().remove("a").unwrap()
        };

        let file = PushedFile::Text(file);
        assert_eq!(decide(file, Some(&["services/shop/main.c"])), asked);
        assert_eq!(decide(file, None), asked);
        assert_eq!(decide(file, Some(&["README"])), PushDecision::Skip(SkipReason::NoMatchingPath));

        for unreadable in [PushedFile::Text("memoy = 1"), PushedFile::TooLarge] {
            assert_eq!(
                decide(unreadable, Some(&["README"])),
                PushDecision::Build(Resources::default())
            );
        }

        assert_eq!(
            AffectedFiles::new(["a".to_owned()].into(), None).decisions()["a"],
            PushDecision::Skip(SkipReason::NoPipelineFile)
        );
    }

    #[test]
    fn change_of_a_pipeline_file_concerns_it_unless_it_is_ignored() {
        let is_built = |ignored: &str, changed: &str| {
            let mut affected =
                AffectedFiles::new(["shop.toml".to_owned()].into(), Some(vec![changed.to_owned()]));
            let text = format!(
                "paths = ['shop/**']\npaths_ignore = ['{ignored}']\ndepends_on = ['money.toml']"
            );
            affected.add("shop.toml", PushedFile::Text(&text));
            affected.add("money.toml", PushedFile::Text("paths = ['money/**']"));
            matches!(affected.decisions()["shop.toml"], PushDecision::Build(_))
        };

        assert!(is_built("*.md", "shop.toml"));
        assert!(is_built("*.md", "money.toml"), "it concerns the file that is depended on");
        assert!(!is_built("*.md", "blog.toml"));
        assert!(!is_built("*.toml", "shop.toml"));
    }

    /// Returns whether the first of the numbered files is built after a change in the directory
    /// `changed`, and the number of files that were read.
    fn is_built(graph: &[BTreeSet<usize>], changed: usize) -> (bool, usize) {
        let mut affected =
            AffectedFiles::new(["0".to_owned()].into(), Some(vec![format!("d{changed}/main.c")]));
        let mut reads = 0;
        while let Some(paths) = affected.take_unread() {
            assert!(!paths.is_empty(), "git is asked for nothing");
            for path in paths {
                let Some(others) = graph.get(path.parse::<usize>().unwrap()) else { continue };
                let others: Vec<String> = others.iter().map(usize::to_string).collect();
                affected.add(
                    &path,
                    PushedFile::Text(&format!("paths = ['d{path}/**']\ndepends_on = {others:?}")),
                );
                reads += 1;
            }
        }
        (matches!(affected.decisions()["0"], PushDecision::Build(_)), reads)
    }

    #[test]
    fn dependencies_that_are_too_deep_or_too_many_are_not_read_and_the_push_is_built() {
        let chain: Vec<BTreeSet<usize>> = (0..100).map(|file| [(file + 1) % 100].into()).collect();
        assert_eq!(is_built(&chain, 9999), (true, ROUNDS_MAX));
        let tree: Vec<BTreeSet<usize>> = (0..1000)
            .map(|file| (1..=10).map(|child| (file * 10 + child) % 1000).collect())
            .collect();
        assert_eq!(is_built(&tree, 9999), (true, 1 + DEPENDENCIES_MAX));
        for path in ["../a", "/a", ":(top)a", "libs/*"] {
            assert_eq!(
                PipelineFile::parse(&format!("depends_on = ['{path}']")).unwrap_err()[0].code,
                "bad_path"
            );
        }
    }

    #[test]
    fn push_is_built_when_dependencies_have_too_many_bytes_and_files_of_pipelines_do_not_count() {
        let money = "paths = ['money/**']";
        let is_built = |other: &str, bytes| {
            let mut affected = AffectedFiles::new(
                ["blog", "shop"].map(String::from).into(),
                Some(vec!["README".to_owned()]),
            );
            affected.add(other, PushedFile::Text(&" ".repeat(bytes)));
            affected.add("shop", PushedFile::Text("paths = ['shop/**']\ndepends_on = ['money']"));
            affected.add("money", PushedFile::Text(money));
            matches!(affected.decisions()["shop"], PushDecision::Build(_))
        };

        assert!(!is_built("library", DEPENDENCY_BYTES_MAX - money.len()));
        assert!(is_built("library", DEPENDENCY_BYTES_MAX - money.len() + 1));
        assert!(!is_built("blog", DEPENDENCY_BYTES_MAX));
    }

    #[test]
    fn globs_are_matched_up_to_the_bound_of_their_work() {
        // Matching 256 bytes of globs against 4 MiB of paths takes 2^30 steps.
        let text = format!("paths = ['*.{}']", "x".repeat(254));
        for (paths, is_built) in [(4096, false), (4097, true)] {
            let mut affected =
                AffectedFiles::new(["shop".to_owned()].into(), Some(vec!["a".repeat(1024); paths]));
            affected.add("shop", PushedFile::Text(&text));
            assert_eq!(
                matches!(affected.decisions()["shop"], PushDecision::Build(_)),
                is_built,
                "{paths}"
            );
        }
    }

    #[test]
    fn globs_that_could_take_too_long_are_not_matched_and_the_push_is_built() {
        let slow = |length| format!("paths = ['*q{}']", "?".repeat(length));
        let is_built = |files: &[String]| {
            let mut affected =
                AffectedFiles::new(["0".to_owned()].into(), Some(vec!["a".repeat(1000); 3000]));
            for (path, text) in files.iter().enumerate() {
                affected.add(&path.to_string(), PushedFile::Text(text));
            }
            matches!(affected.decisions()["0"], PushDecision::Build(_))
        };

        assert!(is_built(&[slow(400)]));
        assert!(!is_built(&["paths = ['x']\ndepends_on = ['1']".to_owned(), slow(200)]));
        assert!(is_built(&[
            "paths = ['x']\ndepends_on = ['1', '2']".to_owned(),
            slow(200),
            slow(200)
        ]));
    }

    proptest! {
        #[test]
        fn push_is_built_exactly_when_dependencies_lead_to_the_change_or_to_a_missing_file(
            graph in vec(btree_set(0usize..9, 0..3), 8),
            changed in 0usize..8,
        ) {
            let mut reached = BTreeSet::from([0_usize]);
            for _ in 0..graph.len() {
                reached.extend(reached.clone().into_iter().filter_map(|file| graph.get(file)).flatten());
            }
            let (built, reads) = is_built(&graph, changed);
            prop_assert_eq!(built, reached.contains(&changed) || reached.contains(&graph.len()));
            prop_assert!(reads <= reached.len());
        }
    }
}
