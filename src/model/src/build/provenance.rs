//! Creates and checks the provenance of an artifact, which is an in-toto statement with an SLSA v1
//! predicate. Signatures are handled elsewhere.

use serde_json::{Value, json};

use super::state::{Attempt, Build};
use crate::{
    digest::Digest,
    pipeline::{Pipeline, Source},
};

const STATEMENT_TYPE: &str = "https://in-toto.io/Statement/v1";
const PREDICATE_TYPE: &str = "https://slsa.dev/provenance/v1";
/// The SLSA build type, which defines the meaning of the parameters. They are described in
/// docs/guides/build-images.md.
const BUILD_TYPE: &str = "urn:groundswell:build:v1";

/// Everything that a server knows about a successful attempt.
pub struct Provenance<'a> {
    pub artifact: Digest,
    pub pipeline: &'a Pipeline,
    pub build: &'a Build,
    pub attempt: &'a Attempt,
    /// Digest of the pipeline file's text.
    pub file: Digest,
    /// Fingerprint of the runner's own system, if the build ran there instead of in an image.
    pub host: Option<&'a str>,
    /// Id of the cluster's signing key.
    pub cluster: Digest,
    /// Start and end time of the attempt, in RFC 3339 format.
    pub times: [String; 2],
}

impl Provenance<'_> {
    /// Returns the in-toto statement. Its first subject is the artifact, and its second is the
    /// artifact's bill of materials.
    pub fn statement(&self) -> Value {
        let Self { pipeline, build, attempt, .. } = self;
        let named = |name: &str, digest: Digest| json!({ "name": name, "digest": { "sha256": digest.hex() } });
        let mut subjects = vec![named("artifact", self.artifact)];
        subjects.extend(attempt.facts.sbom.map(|digest| named("sbom", digest)));

        let repository = match &pipeline.source {
            Source::Hosted(name) => format!("urn:groundswell:repository:{name}"),
            Source::Remote(address) => address.clone(),
        };
        let mut dependencies = vec![
            json!({ "name": "source", "uri": repository, "digest": { "gitCommit": build.commit } }),
        ];
        dependencies.push(named(&pipeline.file, self.file));
        dependencies.extend(attempt.facts.image.map(|digest| named("image", digest)));

        // SLSA requires a distinct builder id for each set of guarantees.
        let mode = if attempt.unisolated.is_some() { "unisolated" } else { "isolated" };
        let definition = json!({
            "buildType": BUILD_TYPE,
            "externalParameters": {
                "pipeline": build.pipeline, "repository": repository, "commit": build.commit, "ref": build.git_ref, "file": pipeline.file,
            },
            "internalParameters": {
                "cause": build.cause, "by": build.by.to_string(), "runner": attempt.runner, "findings": attempt.facts,
                "host": self.host.map(|host| &host[..host.floor_char_boundary(200)]),
            },
            "resolvedDependencies": dependencies,
        });

        let run = json!({
            "builder": { "id": format!("urn:groundswell:builder:{}:{mode}", self.cluster.hex()) },
            "metadata": {
                "invocationId": format!("{}/{}", build.id, attempt.number), "startedOn": self.times[0], "finishedOn": self.times[1],
            },
        });
        let predicate = json!({ "buildDefinition": definition, "runDetails": run });
        json!({ "_type": STATEMENT_TYPE, "subject": subjects, "predicateType": PREDICATE_TYPE, "predicate": predicate })
    }
}

/// The claims that a statement must make. None accepts any value.
#[derive(Debug, Default)]
pub struct Expected {
    pub artifact: Digest,
    pub sbom: Option<Digest>,
    pub pipeline: Option<String>,
    pub commit: Option<String>,
}

/// A claim that is not the expected one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the provenance has `{stated}` as its {claim}, not `{expected}`")]
pub struct WrongClaim {
    claim: &'static str,
    stated: String,
    expected: String,
}

impl Expected {
    /// Checks the claims of a statement whose signature has already been verified.
    ///
    /// # Errors
    /// The first claim that differs.
    pub fn check(self, statement: &Value) -> Result<(), WrongClaim> {
        let parameters = &statement["predicate"]["buildDefinition"]["externalParameters"];
        for (claim, stated, expected) in [
            ("type", &statement["predicateType"], Some(PREDICATE_TYPE.to_owned())),
            ("artifact", &statement["subject"][0]["digest"]["sha256"], Some(self.artifact.hex())),
            (
                "SBOM",
                &statement["subject"][1]["digest"]["sha256"],
                self.sbom.map(|digest| digest.hex()),
            ),
            ("pipeline", &parameters["pipeline"], self.pipeline),
            ("commit", &parameters["commit"], self.commit),
        ] {
            if let Some(expected) =
                expected.filter(|expected| stated.as_str() != Some(expected.as_str()))
            {
                return Err(WrongClaim {
                    claim,
                    stated: stated.as_str().unwrap_or("none").to_owned(),
                    expected,
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{
        apply::testing::{FILE, World, name},
        command::BuildAction,
        tables::key,
    };

    #[test]
    fn provenance_passes_only_for_its_own_artifact_pipeline_and_commit() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let id = world.request(1);
        world.ok(BuildAction::Assign { build: id, runner: name("r1") });
        let build: &Build = &world.get::<Build>(key(id.0));
        let pipeline = &world.get::<Pipeline>(key(build.pipeline.as_str()));
        let artifact = Digest::default();
        let other = Digest([1; 32]);
        let attempt = &build.attempts[0];
        let times = Default::default();

        let statement = Provenance {
            artifact,
            pipeline,
            build,
            attempt,
            file: other,
            host: None,
            cluster: other,
            times,
        }
        .statement();

        let wrong = |expected: Expected| expected.check(&statement).err().map(|wrong| wrong.claim);
        let pipeline = Some(build.pipeline.to_string());
        let commit = Some(build.commit.to_string());
        assert_eq!(wrong(Expected { pipeline, commit, ..Expected::default() }), None);
        assert_eq!(wrong(Expected { artifact: other, ..Expected::default() }), Some("artifact"));
        assert_eq!(wrong(Expected { sbom: Some(other), ..Expected::default() }), Some("SBOM"));
        assert_eq!(
            wrong(Expected { pipeline: Some("other".into()), ..Expected::default() }),
            Some("pipeline")
        );
        assert_eq!(
            wrong(Expected { commit: Some(String::new()), ..Expected::default() }),
            Some("commit")
        );
    }
}
