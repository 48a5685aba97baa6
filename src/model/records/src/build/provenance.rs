//! Creates and checks the provenance of an artifact, which is an in-toto statement with an SLSA v1
//! predicate. Signatures are handled elsewhere.

use serde_json::{Value, json};
use swell_values::digest::Digest;

use super::{Attempt, Build, facts::AttemptFacts};
use crate::pipeline::{Pipeline, Source};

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
    /// artifact's bill of materials. Built images come last.
    pub fn statement(&self) -> Value {
        let Self { pipeline, build, attempt, .. } = self;
        let named = |name: &str, digest: Digest| json!({ "name": name, "digest": { "sha256": digest.hex() } });
        let mut subjects = vec![named("artifact", self.artifact)];
        subjects.extend(attempt.facts.sbom.map(|digest| named("sbom", digest)));
        for (name, built) in attempt.products() {
            subjects.push(named(format!("image {name}").trim_end(), built.image.digest));
        }

        let repository = match &pipeline.source {
            Source::Hosted(name) => format!("urn:groundswell:repository:{name}"),
            Source::Remote(address) => address.clone(),
        };
        let mut dependencies = vec![
            json!({ "name": "source", "uri": repository, "digest": { "gitCommit": build.commit } }),
        ];
        dependencies.push(named(&pipeline.file, self.file));
        dependencies.extend(attempt.facts.image.map(|digest| named("image", digest)));
        let bases = attempt.products().flat_map(|(_, built)| &built.bases);
        for (name, digest) in std::collections::BTreeSet::from_iter(bases) {
            let digest = json!({ "sha256": digest.hex() });
            dependencies.push(json!({ "name": "base image", "uri": name, "digest": digest }));
        }
        let findings = AttemptFacts { steps: Vec::new(), ..attempt.facts.clone() };

        // SLSA requires a distinct builder id for each set of guarantees.
        let mode = if attempt.unisolated.is_some() { "unisolated" } else { "isolated" };
        let definition = json!({
            "buildType": BUILD_TYPE,
            "externalParameters": {
                "pipeline": build.pipeline, "repository": repository, "commit": build.commit, "ref": build.git_ref, "file": pipeline.file,
            },
            "internalParameters": {
                "cause": build.cause, "by": build.by.to_string(), "runner": attempt.runner, "findings": findings,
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
    pub claim: &'static str,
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
