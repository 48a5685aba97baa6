//! The input of a proposal, beside the project itself.

/// What the user asked for.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The project's directory, relative to the repository's root. Empty for the root itself.
    pub folder: String,
    /// The path of the pipeline file, relative to the repository's root.
    pub file: String,
    /// The name of the repository's directory, from which the report derives names.
    pub repository: String,
    /// The branch to deploy.
    pub branch: String,
    /// One of [`crate::provider_names`]. None tries all of them in order.
    pub provider: Option<String>,
    /// The environment to deploy to. None means production.
    pub environment: Option<String>,
}
