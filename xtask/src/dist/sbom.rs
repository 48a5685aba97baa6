//! Writes the software bill of materials, in CycloneDX 1.5.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::Contents;

/// Builds the document. C libraries that a crate bundles, such as RocksDB, are listed under the
/// crate's name.
pub fn create(version: &str, contents: &Contents, libseccomp: Option<String>) -> Result<Value> {
    let mut components = BTreeMap::new();
    let mut add = |kind: &str, name: &str, version: &str, license: &str| {
        let purl =
            format!("pkg:{kind}/{}@{}", name.replace('@', "%40"), version.replace('+', "%2B"));
        let licenses = if license.is_empty() {
            Vec::new()
        } else {
            vec![json!({ "expression": license.replace('/', " OR ") })]
        };
        components.insert(
            purl.clone(),
            json!({ "type": "library", "name": name, "version": version, "purl": purl, "licenses": licenses }),
        );
    };

    for line in contents.crates.lines() {
        let mut fields = line.split('|');
        let parsed = fields.next().and_then(|package| package.split_once(" v")).zip(fields.next());
        let ((name, version), license) =
            parsed.with_context(|| format!("`{line}` of cargo tree names no crate"))?;
        // Skips our own crates, which cargo prints with a path after the version.
        if !version.contains(" (/") {
            add("cargo", name, version.split(' ').next().unwrap_or(version), license);
        }
    }

    for package in &contents.npm_packages {
        let text = |field: &str| {
            package[field]
                .as_str()
                .with_context(|| format!("the npm package {package} has no {field}"))
        };
        add("npm", text("name")?, text("version")?, text("license")?);
    }

    if let Some(version) = libseccomp {
        add("generic", "libseccomp", &version, "LGPL-2.1-only");
    }
    let licenses = json!([{ "expression": env!("CARGO_PKG_LICENSE") }]);
    Ok(json!({
        "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
        "metadata": { "component": { "type": "application", "name": "swell", "version": version, "licenses": licenses } },
        "components": components.into_values().collect::<Vec<_>>(),
    }))
}
