//! The project's git repository on this machine. This module knows nothing of the cluster.

use std::{
    collections::BTreeSet,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::failure::{Exit, Failure, Result, file_error};

/// The branch of a repository that `swell launch` creates.
const FIRST_BRANCH: &str = "main";
/// What the first commit leaves out, even if the project has no `.gitignore`.
const PRIVATE_FILES: &str = "
# Added by `swell launch`: secrets, local databases and installed packages.
.env
.env.*
*.env
.envrc
!*.example
!*.sample
!*.template
!*.dist
!example.env
!sample.env
*.key
*.pem
*.sqlite
*.sqlite3
.venv/
venv/
__pycache__/
node_modules/
/target/
";

/// A directory that is to be launched, and the repository that it is in or will become.
pub struct WorkTree {
    /// The repository's top directory.
    pub root: PathBuf,
    /// The project's directory, relative to `root`. Empty for `root` itself.
    pub folder: String,
    pub branch: String,
}

impl WorkTree {
    /// Inspects `directory`, and changes nothing. Fails if what it has checked out cannot be
    /// pushed.
    pub fn find(directory: &Path) -> Result<Self> {
        let root = directory.ancestors().find(|folder| folder.join(".git").exists());
        let root = root.unwrap_or(directory);
        let folder = directory.strip_prefix(root).unwrap_or(directory).display().to_string();
        let mut tree = Self { root: root.to_owned(), folder, branch: FIRST_BRANCH.to_owned() };
        tree.git(&["version"])?;
        if !tree.is_repository() {
            return Ok(tree);
        }

        if tree.git(&["rev-parse", "--is-shallow-repository"])? == "true" {
            return Err(Failure::usage("this is a shallow clone, which lacks the history to push")
                .hint("run `git fetch --unshallow` first"));
        }
        let head = tree.git(&["symbolic-ref", "--quiet", "HEAD"]).map_err(|_| {
            Failure::usage("no branch is checked out").hint("create one with `git switch -c NAME`")
        })?;
        tree.branch = head.strip_prefix("refs/heads/").unwrap_or(&head).to_owned();
        Ok(tree)
    }

    fn is_repository(&self) -> bool {
        self.root.join(".git").exists()
    }

    /// The full name of the branch.
    pub fn git_ref(&self) -> String {
        format!("refs/heads/{}", self.branch)
    }

    /// The commit that is checked out. Fails before the first one.
    pub fn head(&self) -> Result<String> {
        self.git(&["rev-parse", "--verify", "HEAD"])
    }

    /// Whether this machine has `commit`.
    pub fn knows(&self, commit: &str) -> bool {
        self.git(&["cat-file", "-e", "--end-of-options", commit]).is_ok()
    }

    /// The value of one of git's settings.
    pub fn setting(&self, key: &str) -> Option<String> {
        self.git(&["config", "--get", key]).ok()
    }

    /// The files of the commit that is checked out, relative to the root.
    pub fn committed(&self) -> Result<BTreeSet<String>> {
        Ok(self.paths(&["ls-tree", "-r", "-z", "--name-only", "HEAD"])?.into_iter().collect())
    }

    /// The project's files that differ from the commit, or that git neither tracks nor ignores.
    pub fn uncommitted(&self) -> Result<Vec<String>> {
        let folder = format!("./{}", self.folder);
        let status = ["status", "--porcelain", "-z", "--no-renames", "-unormal", "--", &folder];
        let entries = self.paths(&status)?;
        // Each entry begins with two letters and a space.
        Ok(entries.iter().filter_map(|entry| entry.get(3..)).map(str::to_owned).collect())
    }

    /// Makes the first commit, and the repository if there is none. Returns what it left out,
    /// which includes the `private` files.
    pub fn commit_all(&self, author: &str, private: &[PathBuf]) -> Result<Vec<String>> {
        if !self.is_repository() {
            self.git(&["init", "--quiet", "--initial-branch", FIRST_BRANCH])?;
        }
        self.exclude(PRIVATE_FILES)?;
        for pattern in private.iter().filter_map(|file| self.pattern_of(file)) {
            self.exclude(&pattern)?;
        }

        let ignored = ["ls-files", "-z", "--ignored", "--exclude-standard"];
        if !self.paths(&[&ignored[..], &["--cached"]].concat())?.is_empty() {
            // An earlier `git add` has staged what must be left out.
            self.git(&["read-tree", "--empty"])?;
        }
        self.git(&["add", "--all"])?;
        self.commit(author, &["--allow-empty", "--message", "First version"])?;
        self.paths(&[&ignored[..], &["--others", "--directory"]].concat())
    }

    /// The line of an ignore file that matches only `file`. None if that is outside the repository.
    fn pattern_of(&self, file: &Path) -> Option<String> {
        let file = file.canonicalize().ok()?;
        let path = file.strip_prefix(self.root.canonicalize().ok()?).ok()?.to_string_lossy();
        let escaped = |c: char| if "\\*?[ ".contains(c) { format!("\\{c}") } else { c.to_string() };
        Some(format!("/{}\n", path.chars().map(escaped).collect::<String>()))
    }

    /// Excludes files from this clone, so that a later `git add` leaves them out too.
    fn exclude(&self, patterns: &str) -> Result<()> {
        let path = self.root.join(self.git(&["rev-parse", "--git-path", "info/exclude"])?);
        if fs::read_to_string(&path).is_ok_and(|text| text.contains(patterns)) {
            return Ok(());
        }
        let append = || {
            fs::create_dir_all(path.parent().unwrap_or(&self.root))?;
            let mut file = fs::File::options().create(true).append(true).open(&path)?;
            file.write_all(patterns.as_bytes())
        };
        append().map_err(|error| file_error("write", &path, &error))
    }

    /// Commits `path` and nothing else, whatever is staged. Returns false if it has not changed.
    pub fn commit_file(&self, path: &str, author: &str) -> Result<bool> {
        self.git(&["add", "--", path])?;
        if self.paths(&["diff", "--cached", "--name-only", "-z", "--", path])?.is_empty() {
            return Ok(false);
        }
        let verb = if self.committed()?.contains(path) { "Update" } else { "Add" };
        self.commit(author, &["--only", "--message", &format!("{verb} {path}"), "--", path])?;
        Ok(true)
    }

    /// Commits as the user, or as `author` if git does not know who that is.
    fn commit(&self, author: &str, arguments: &[&str]) -> Result<()> {
        let name = format!("user.name={author}");
        let domain = if author.contains('@') { "" } else { "@localhost" };
        let email = format!("user.email={author}{domain}");
        let has_identity = ["GIT_AUTHOR_IDENT", "GIT_COMMITTER_IDENT"]
            .into_iter()
            .all(|identity| self.git(&["var", identity]).is_ok());

        let mut command = if has_identity { Vec::new() } else { vec!["-c", &name, "-c", &email] };
        command.extend(["commit", "--quiet"]);
        command.extend(arguments);
        self.git(&command).map(drop)
    }

    /// Runs a command that prints entries which end with a zero byte.
    fn paths(&self, arguments: &[&str]) -> Result<Vec<String>> {
        Ok(self.git(arguments)?.split_terminator('\0').map(str::to_owned).collect())
    }

    /// Runs git in the root, and returns what it prints. A failure has git's own message.
    pub fn git(&self, arguments: &[&str]) -> Result<String> {
        let mut git = Command::new("git");
        git.args(arguments).current_dir(&self.root).stdin(Stdio::null());
        let output = git.output().map_err(|error| {
            Failure::new(Exit::Usage, "git", format!("failed to run git: {error}"))
                .hint("install git 2.31 or later")
        })?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            let detail = format!("`git {}` failed:\n{}", arguments.join(" "), said.trim_end());
            return Err(Failure::new(Exit::Failed, "git", detail)
                .hint("remove the cause, and run `swell launch` again"));
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim_end_matches('\n').to_owned())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// A repository without commits that has `files`. It does not depend on the user's settings.
    fn repository(folder: &Path, files: &[&str]) -> WorkTree {
        let tree = WorkTree { root: folder.to_owned(), folder: String::new(), branch: "x".into() };
        tree.git(&["init", "--quiet", "--initial-branch", "trunk"]).unwrap();
        tree.git(&["config", "commit.gpgsign", "false"]).unwrap();
        tree.git(&["config", "core.excludesFile", "/dev/null"]).unwrap();
        for file in files {
            fs::write(folder.join(file), "text").unwrap();
        }
        WorkTree::find(folder).unwrap()
    }

    #[test]
    fn first_commit_leaves_out_secrets_even_if_they_are_staged() {
        let folder = tempfile::tempdir().unwrap();
        let files = [".env", ".env.example", ".env.prod", "app.py", "live [1].txt"];
        let tree = repository(folder.path(), &files);
        tree.git(&["add", "--all"]).unwrap();

        let given = [folder.path().join("live [1].txt")];
        assert_eq!(tree.commit_all("ada", &given).unwrap(), [".env", ".env.prod", "live [1].txt"]);
        assert_eq!(Vec::from_iter(tree.committed().unwrap()), [".env.example", "app.py"]);
        assert_eq!(tree.branch, "trunk");
    }

    #[test]
    fn commit_of_the_pipeline_file_takes_no_other_change_along() {
        let folder = tempfile::tempdir().unwrap();
        let tree = repository(folder.path(), &["app.py"]);
        tree.commit_all("ada", &[]).unwrap();
        for file in ["app.py", "staged.py", "swell.toml"] {
            fs::write(folder.path().join(file), "new").unwrap();
        }
        tree.git(&["add", "staged.py"]).unwrap();

        assert!(tree.commit_file("swell.toml", "ada").unwrap());
        assert!(!tree.commit_file("swell.toml", "ada").unwrap());
        assert_eq!(Vec::from_iter(tree.committed().unwrap()), ["app.py", "swell.toml"]);
        assert_eq!(tree.uncommitted().unwrap(), ["app.py", "staged.py"]);
    }

    #[test]
    fn checkout_without_a_branch_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let tree = repository(folder.path(), &["app.py"]);
        tree.commit_all("ada", &[]).unwrap();
        tree.git(&["checkout", "--quiet", "--detach"]).unwrap();
        assert_eq!(WorkTree::find(folder.path()).err().unwrap().code(), "usage");
    }
}
