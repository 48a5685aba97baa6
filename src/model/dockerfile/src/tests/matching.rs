//! Tests of wildcards and ignore files.

use crate::{Ignore, has_wildcard, ignore_file_names, matches_name, matches_path};

#[test]
fn wildcards_follow_go() {
    for (pattern, name, matches) in [
        ("*.json", ".a.json", true),
        ("*.json", "a.json5", false),
        ("yarn.loc[k]", "yarn.lock", true),
        ("[^a-c]?", "dé", true),
        ("[^a-c]?", "be", false),
        ("[[]id]", "[id]", true),
        ("\\*", "a", false),
        ("{a,b}", "a", false),
        ("[a", "[a", true),
    ] {
        assert_eq!(matches_name(pattern, name), matches, "{pattern} {name}");
    }
    assert!(matches_path("a/**/*.c", "a/x.c") && matches_path("a/**/*.c", "a/b/c/x.c"));
    assert!(!matches_path("a/*.c", "a/b/x.c") && !matches_path("**/b", "ab"));
    assert!(has_wildcard("a/b?") && !has_wildcard("a/\\*"));
}

#[test]
fn last_matching_pattern_decides_and_covers_a_whole_directory() {
    let text =
        "# note\r\n/target/\n*.md\n!README.md\n **/node_modules \n**.log\ndocs\n!docs/*/api\n.";
    let ignore = Ignore::parse(text).unwrap();
    for path in ["target/a/b", "a.md", "node_modules", "a/node_modules/b", "a/b.log", "docs/v1"] {
        assert!(ignore.excludes(path), "{path}");
    }
    for path in ["", "# note", "a/target", "targets", "README.md", "a/b.md", "docs/v1/api/c"] {
        assert!(!ignore.excludes(path), "{path}");
    }
    assert!(ignore.may_include_below("docs") && ignore.may_include_below("docs/v1"));
    assert!(!ignore.may_include_below("docs/v1/guide") && !ignore.may_include_below("target"));
}

#[test]
fn ignore_file_of_the_dockerfile_comes_first() {
    let names = ignore_file_names("deploy/web.Dockerfile", ".");
    assert_eq!(names, ["deploy/web.Dockerfile.dockerignore", ".dockerignore"]);
}

#[test]
fn no_exception_brings_back_the_files_of_git() {
    let ignore = Ignore::parse("!.git/HEAD\n!**").unwrap().without_git();
    let paths = [".git/HEAD", "module/.git", ".github", "a.git"];
    assert_eq!(paths.map(|path| ignore.excludes(path)), [true, true, false, false]);
    assert!(!ignore.may_include_below(".git"));
}
