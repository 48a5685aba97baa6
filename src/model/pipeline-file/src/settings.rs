//! Changes the run-time settings of a pipeline file, which are the parts that do not affect its
//! artifact.

use std::collections::BTreeMap;

use swell_values::ids::EnvironmentName;

use crate::{
    Build, Diagnostic, FILE_BYTES_MAX, PipelineFile,
    build::{ENV_MAX, VariableName},
    check,
    file::ENVIRONMENTS_MAX,
    interpolate::escape,
};

impl PipelineFile {
    /// Whether both files produce the same artifact from a given commit.
    pub fn builds_like(&self, other: &Self) -> bool {
        let written = |file: &Self| Build {
            pinned: None,
            pinned_others: BTreeMap::new(),
            ..file.build.clone()
        };
        (written(self), self.products(), &self.cache, &self.test, &self.package)
            == (written(other), other.products(), &other.cache, &other.test, &other.package)
    }

    /// Returns the file with these variables set in `[environment.NAME]`. Services get the values
    /// literally, without expansion. A value of None removes the variable from that section.
    ///
    /// # Errors
    /// The first problem that makes the resulting file invalid, or that a variable to remove is not
    /// set.
    pub fn with_variables(
        mut self,
        environment: &EnvironmentName,
        variables: BTreeMap<String, Option<String>>,
    ) -> Result<Self, Box<Diagnostic>> {
        let path = format!("environment.{environment}.env");
        let problem = |code, message| Box::new(self.marks.diagnostic(&path, code, message, None));
        let env = &mut self.environment.entry(environment.clone()).or_default().env;
        for (name, value) in variables {
            name.parse::<VariableName>().map_err(|error| problem("bad_name", error.to_string()))?;
            match value {
                Some(value) if value.contains('\0') => {
                    return Err(problem("bad_value", format!("`{name}` contains a zero byte")));
                }
                Some(value) => drop(env.insert(name, escape(&value))),
                None if env.remove(&name).is_some() => {}
                None => {
                    return Err(problem("undefined", format!("`{path}` does not set `{name}`")));
                }
            }
        }

        let count = env.len();
        let all = self.environment.values().flat_map(|settings| &settings.env);
        let bytes: usize = all.map(|(name, value)| name.len() + value.len()).sum();
        if count > ENV_MAX || bytes > FILE_BYTES_MAX || self.environment.len() > ENVIRONMENTS_MAX {
            let limits = format!(
                "{ENVIRONMENTS_MAX} environments with {ENV_MAX} variables each, and {FILE_BYTES_MAX} bytes"
            );
            return Err(problem("too_large", format!("a release has at most {limits}")));
        }

        let mut found = Vec::new();
        check::check(&self, &mut found);
        match found.into_iter().next() {
            Some(first) => Err(Box::new(first)),
            None => Ok(self),
        }
    }
}
