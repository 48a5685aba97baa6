//! Generates the page of error codes from src/api/error_codes.toml.
//! `tests/architecture/error_codes.rs` compares that file with the source.

use super::text::{code, prose, table};
use crate::repository;

const INTRODUCTION: &str = "\
# Error codes

This page lists every error code with its meaning, and what to do about it. A code is stable, so a
script can rely on it: `swell` prints it as `error[CODE]`, and `--json` and the API have it in the
field `code`.";

/// Each table of the file, and the beginning of its section.
const SECTIONS: &[(&str, &str)] = &[
    (
        "api",
        "## Errors of the API\n\n\
         A server answers with these codes, and `swell` passes them on. The `hint` of an error has the exact\n\
         command for your case, and its `remedies` have the same advice as data.",
    ),
    (
        "pipeline_file",
        "## Errors in swell.toml\n\n\
         `swell validate` and builds report these codes, each with the line of the file.\n\
         The [reference of swell.toml](swell-toml.md) lists the valid keys.",
    ),
    (
        "command_line",
        "## Errors of the command line\n\n\
         `swell` itself reports these codes. If an error comes from something other than Groundswell, such as\n\
         a proxy, its code is `http_` and the HTTP status, as in `http_502`.",
    ),
];

pub fn page() -> Vec<String> {
    let meanings: toml::Table = repository::read("src/api/error_codes.toml").parse().unwrap();
    assert_eq!(meanings.len(), SECTIONS.len(), "add the new table to `SECTIONS`");
    let mut blocks = vec![INTRODUCTION.to_owned()];
    for (name, beginning) in SECTIONS {
        let codes = meanings[*name].as_table().unwrap();
        let mut rows: Vec<Vec<String>> = codes
            .iter()
            .map(|(key, meaning)| vec![code(key), prose(meaning.as_str().unwrap())])
            .collect();
        rows.sort();
        blocks.extend([(*beginning).to_owned(), table(&["Code", "Meaning"], rows)]);
    }
    blocks
}
