//! Finds or installs the programs of the full tier that Debian lacks. They come from conda-forge.

use std::{env, path::PathBuf, process::Command};

use anyhow::Result;

use crate::steps;

/// A program that some tests need.
pub struct Program {
    /// Its name in messages.
    pub title: &'static str,
    /// The variable that names the program, for this command and for the tests.
    pub variable: &'static str,
    /// The tests that need it, as a filter of nextest.
    pub tests: &'static str,
    command: &'static str,
    package: &'static str,
    version: &'static str,
}

/// A real S3 server, and the reference for how Compose files are read.
pub const PROGRAMS: [Program; 2] = [
    Program {
        title: "SeaweedFS",
        variable: "WEED",
        tests: "test(from_seaweedfs)",
        command: "weed",
        package: "seaweedfs",
        version: "4.18",
    },
    Program {
        title: "Docker Compose",
        variable: "DOCKER_COMPOSE",
        tests: "test(that_of_docker_compose)",
        command: "docker-compose",
        package: "docker-compose",
        version: "5.5.1",
    },
];

impl Program {
    /// The program that the variable names, the installed one, or one on PATH.
    pub fn find(&self) -> Option<PathBuf> {
        let installed = self.home().ok().map(|home| home.join("bin").join(self.command));
        env::var_os(self.variable)
            .map(PathBuf::from)
            .or(installed.filter(|program| program.is_file()))
            .or_else(|| on_path(self.command))
    }

    /// Installs the program if it is missing and this machine has micromamba.
    pub fn install(&self) -> Result<()> {
        let _lock = steps::lock(&steps::tools_dir()?)?;
        if self.find().is_some() {
            return Ok(());
        }
        let Self { title, variable, command, package, version, .. } = self;
        let Some(micromamba) = on_path("micromamba") else {
            println!(
                "   one test needs {title}: put `{command}` on PATH, or name it in {variable}"
            );
            return Ok(());
        };

        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        steps::run(create.arg(self.home()?).arg(format!("{package}={version}")))
    }

    fn home(&self) -> Result<PathBuf> {
        Ok(steps::tools_dir()?.join(self.package))
    }
}

fn on_path(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|folder| folder.join(name)).find(|it| it.is_file())
}
