//! Views of the mirrors that use one pipeline's deploy keys and tokens.

use std::sync::Arc;

use super::Mirrors;
use crate::error::GitError;
use swell_records::pipeline::{AllowedSources, OpenLogins, Pipeline};
use swell_values::ids::PipelineName;
use swell_wire::interfaces::SecretSource;

impl Mirrors {
    /// Lets [`Self::for_pipeline`] open secrets, on a server.
    pub fn with_secrets(self, secrets: Arc<dyn SecretSource>) -> Self {
        Self { secrets: Some(secrets), ..self }
    }

    /// Returns the same mirrors with the login for the source of `pipeline`, using the secret's
    /// current value. Errors: `Login`.
    pub async fn for_pipeline(&self, pipeline: &Pipeline) -> Result<Self, GitError> {
        let Some(login) = pipeline.source_login() else { return Ok(self.clone()) };
        let Some(secrets) = &self.secrets else { return Ok(self.clone()) };
        let value = secrets.open(&login.secret, login.purpose(&pipeline.name)).await;
        self.with_logins(
            &pipeline.name,
            vec![(login.clone(), value.map_err(|error| GitError::Login(Box::new(error)))?)],
        )
    }

    /// Returns the same mirrors with `logins`, which take precedence over the operator's
    /// credentials. Errors: `Address`.
    pub fn with_logins(
        &self,
        pipeline: &PipelineName,
        logins: OpenLogins,
    ) -> Result<Self, GitError> {
        Ok(Self { sources: Arc::new(self.sources.with_logins(pipeline, logins)?), ..self.clone() })
    }

    /// The same mirrors, with the operator's credentials and roots only for `allowed` addresses.
    pub fn limited_to(&self, allowed: AllowedSources) -> Self {
        Self { sources: Arc::new(self.sources.limited_to(allowed)), ..self.clone() }
    }

    /// The same mirrors without any login or credential.
    pub fn anonymous(&self) -> Self {
        Self { sources: Arc::new(self.sources.anonymous()), ..self.clone() }
    }
}
