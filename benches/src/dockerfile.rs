//! Builds one Dockerfile with Groundswell and with buildah. Needs root, and pip with an index.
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

/// Each case, and the file that changes for it.
const CASES: [(&str, &str); 3] = [
    ("no step is cached", "lock"),
    ("every step is cached", "README"),
    ("one changed line", "source"),
];

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    // The script refuses other versions.
    report.versions(&[("buildah", "1.43".to_owned())]);
    let cluster = Dev::start(setup, 1).await?;
    let measured = measure(setup, &report, &cluster).await;
    cluster.process.stop().await?;
    measured
}

async fn measure(setup: &Setup, report: &Report, cluster: &Dev) -> Result<()> {
    let base = output(Command::new(MAKE_IMAGE).arg("postgres"))?;
    cluster.swell(&["image", "import", &base, "--name=base"]).await?;
    let mut repository = Repository::create(cluster).await?;
    fill(&repository, &cluster.folder.path().join("packages"))?;
    build_with_both(&mut repository, &base).await?;

    for (case, file) in CASES {
        let mut rounds = Vec::new();
        for round in 0..setup.rounds(ROUNDS) {
            repository.write(file, &round.to_string())?;
            rounds.push(build_with_both(&mut repository, &base).await?);
        }
        let note = "from `git push` to the stored release, beside `buildah build --layers`";
        report.compared(case, &rounds, "ms", Some(Goal::MaxRatio(1.0)), note)?;
    }
    Ok(())
}

fn fill(repository: &Repository<'_>, packages: &Path) -> Result<()> {
    fs::create_dir(packages)?;
    let install = ["-m", "pip", "install", "django==5.2", "--target=."];
    output(Command::new("python3").args(install).current_dir(packages))?;
    let archive = repository.path.join("packages.tar.gz");
    output(Command::new("tar").arg("-czf").arg(archive).arg(".").current_dir(packages))?;

    for (_, file) in CASES {
        repository.write(file, "first")?;
    }
    repository.write("Dockerfile", DOCKERFILE)?;
    repository.write("swell.toml", "build.dockerfile = 'Dockerfile'\n[service.app]\n")
}

async fn build_with_both(repository: &mut Repository<'_>, base: &str) -> Result<Paired> {
    let pushed = repository.push().await?;
    let ours = time(&repository.built().await?, "ended_at")? - pushed;

    let store = repository.cluster.folder.path().join("buildah");
    let mut buildah = Command::new("bash");
    buildah.arg(BUILDAH).arg(store).args(["cached", base]).arg(&repository.path);
    let began = Instant::now();
    output(&mut buildah)?;
    Ok(Paired { ours, peer: ms(began.elapsed()) })
}
