//! `swell schema`: the JSON Schema of `swell.toml`, for editors.

use crate::{
    context::Context,
    failure::{Exit, Result},
};
use swell_pipeline_file::json_schema;

/// Runs `swell schema`. Prints JSON even without `--json`.
pub fn run(context: &Context) -> Result<Exit> {
    context.output.json(&json_schema())?;
    Ok(Exit::Done)
}
