//! Builds Dockerfiles with Groundswell and with buildah. Needs root, and pip with an index.
//!
//! Both builders have the base image. The dependencies are an archive of Django in the repository,
//! so that no download is timed.

use std::{fs, path::Path, process::Command, time::Instant};

use anyhow::Result;

use crate::{
    Setup,
    dev::Dev,
    goal::Goal,
    instance::{MAKE_IMAGE, output},
    report::Report,
    repository::{Repository, time},
    sample::{Paired, ms},
};

const ROUNDS: usize = 5;

const BUILDAH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/dockerfiles/buildah.sh");

const DOCKERFILE: &str = "FROM base
WORKDIR /app
COPY lock packages.tar.gz ./
RUN tar -xzf packages.tar.gz && rm packages.tar.gz
COPY source ./
RUN sha256sum source > assets
USER 1000
CMD [\"cat\", \"assets\"]
";

/// A repository in which each image is built from [`DOCKERFILE`].
pub struct Project {
    file: &'static str,
    /// The context of each image.
    contexts: &'static [&'static str],
    /// Each case, and the file that changes for it in every context.
    cases: &'static [(&'static str, &'static str)],
}

pub const ONE: Project = Project {
    file: "build.dockerfile = 'Dockerfile'\n[service.app]\n",
    contexts: &["."],
    cases: &[
        ("no step is cached", "lock"),
        ("every step is cached", "README"),
        ("one changed line", "source"),
    ],
};

pub const THREE: Project = Project {
    file: "service.web.build = 'web'\nservice.api.build = 'api'\nservice.worker.build = 'worker'\n",
    contexts: &["web", "api", "worker"],
    cases: &[("three images, no step is cached", "lock")],
};

pub async fn run(setup: &Setup, report: Report, project: &Project) -> Result<()> {
    // The script refuses other versions.
    report.versions(&[("buildah", "1.43".to_owned())]);
    let cluster = Dev::start(setup, 1).await?;
    let measured = measure(setup, &report, &cluster, project).await;
    cluster.process.stop().await?;
    measured
}

async fn measure(setup: &Setup, report: &Report, cluster: &Dev, project: &Project) -> Result<()> {
    let base = output(Command::new(MAKE_IMAGE).arg("postgres"))?;
    cluster.swell(&["image", "import", &base, "--name=base"]).await?;
    let mut repository = Repository::create(cluster).await?;
    project.fill(&repository, &cluster.folder.path().join("packages"))?;
    project.build_with_both(&mut repository, &base).await?;

    for (case, file) in project.cases {
        let mut rounds = Vec::new();
        for round in 0..setup.rounds(ROUNDS) {
            project.change(&repository, file, &round.to_string())?;
            rounds.push(project.build_with_both(&mut repository, &base).await?);
        }
        let note = "from `git push` to the stored release, beside `buildah build --layers`";
        report.compared(case, &rounds, "ms", Some(Goal::MaxRatio(1.0)), note)?;
    }
    Ok(())
}

impl Project {
    fn fill(&self, repository: &Repository<'_>, packages: &Path) -> Result<()> {
        fs::create_dir(packages)?;
        let install = ["-m", "pip", "install", "django==5.2", "--target=."];
        output(Command::new("python3").args(install).current_dir(packages))?;

        for context in self.contexts {
            let folder = repository.path.join(context);
            fs::create_dir_all(&folder)?;
            let archive = folder.join("packages.tar.gz");
            output(Command::new("tar").arg("-czf").arg(archive).arg(".").current_dir(packages))?;
            fs::write(folder.join("Dockerfile"), DOCKERFILE)?;
        }
        for file in ["lock", "README", "source"] {
            self.change(repository, file, "first")?;
        }
        repository.write("swell.toml", self.file)
    }

    /// Writes `file` in every context. The contents differ, so that no image gets another's steps.
    fn change(&self, repository: &Repository<'_>, file: &str, text: &str) -> Result<()> {
        for context in self.contexts {
            repository.write(&format!("{context}/{file}"), &format!("{context} {text}"))?;
        }
        Ok(())
    }

    async fn build_with_both(&self, repository: &mut Repository<'_>, base: &str) -> Result<Paired> {
        let pushed = repository.push().await?;
        let ours = time(&repository.built().await?, "ended_at")? - pushed;

        let store = repository.cluster.folder.path().join("buildah");
        let began = Instant::now();
        for context in self.contexts {
            let mut buildah = Command::new("bash");
            buildah.arg(BUILDAH).arg(&store).args(["cached", base]);
            output(buildah.arg(repository.path.join(context)))?;
        }
        Ok(Paired { ours, peer: ms(began.elapsed()) })
    }
}
