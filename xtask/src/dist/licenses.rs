//! Collects the licenses and notices of all linked software from its sources.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::Contents;

/// Name of the file in bundle and package.
pub const FILE: &str = "THIRD-PARTY-LICENSES";

/// Name prefixes of files that hold license terms.
const NAMES: [&str; 6] = ["LICEN", "UNLICEN", "COPYING", "COPYRIGHT", "NOTICE", "PATENTS"];
const CODE: [&str; 10] = ["rs", "c", "h", "py", "sh", "json", "js", "mjs", "ts", "map"];

/// Debian's copy of the terms of libseccomp.
const LIBSECCOMP: [&str; 2] =
    ["/usr/share/doc/libseccomp-dev/copyright", "/usr/share/common-licenses/LGPL-2.1"];

/// Lists the components of `sbom`, and then each distinct license text with the files that contain
/// it.
pub fn create(sbom: &Value, contents: &Contents) -> Result<String> {
    let mut all =
        "swell contains the following software of others, unchanged, and Rust's standard library (MIT OR Apache-2.0).\n\
                   The sources are at the addresses given. To link swell with another libseccomp, build it from its source.\n\n"
            .to_owned();
    let mut texts = BTreeMap::<String, BTreeSet<String>>::new();
    for component in sbom["components"].as_array().into_iter().flatten() {
        let [name, version, license] =
            [&component["name"], &component["version"], &component["licenses"][0]["expression"]]
                .map(|text| text.as_str().unwrap_or(""));
        writeln!(all, "{name} {version}: {license}")?;

        let purl = component["purl"].as_str().unwrap_or("");
        let is_this = |package: &&Value| package["name"] == name && package["version"] == version;
        let (folder, files) = if purl.starts_with("pkg:cargo/") {
            let package =
                contents.metadata["packages"].as_array().into_iter().flatten().find(is_this);
            let package =
                package.with_context(|| format!("cargo metadata lacks {name} {version}"))?;
            let folder = Path::new(package["manifest_path"].as_str().unwrap_or(""))
                .parent()
                .context("a crate has no directory")?;
            let mut files = files_with_terms(folder)?;
            files.extend(
                package["license_file"]
                    .as_str()
                    .map(|file| folder.join(file))
                    .filter(|file| file.is_file()),
            );

            package["repository"]
                .as_str()
                .map_or(Ok(()), |address| writeln!(all, "    {address}"))?;
            if files.is_empty() {
                writeln!(
                    all,
                    "    brings no text, so the standard one applies; authors: {}",
                    package["authors"]
                )?;
            }
            (folder, files)
        } else if purl.starts_with("pkg:npm/") {
            let path = contents
                .npm_packages
                .iter()
                .find(is_this)
                .and_then(|package| package["path"].as_str());
            let folder = Path::new(
                path.with_context(|| format!("the npm package {name} has no directory"))?,
            );
            let files = files_with_terms(folder)?;
            writeln!(all, "    the npm package of this name, in the dashboard")?;
            if files.is_empty() {
                writeln!(all, "    brings no text, so the standard one applies")?;
            }
            (folder, files)
        } else {
            writeln!(all, "    https://github.com/seccomp/libseccomp")?;
            (Path::new("/usr/share"), LIBSECCOMP.map(PathBuf::from).to_vec())
        };

        for file in files {
            let text = fs::read(&file).with_context(|| {
                format!("failed to read the terms of {name} in {}", file.display())
            })?;
            let origin = format!("{name} {version}, {}", file.strip_prefix(folder)?.display());
            texts
                .entry(String::from_utf8_lossy(&text).trim().to_owned())
                .or_default()
                .insert(origin);
        }
    }

    for (text, origins) in texts {
        writeln!(
            all,
            "\n{0}\n{1}\n{0}\n\n{text}",
            "=".repeat(80),
            Vec::from_iter(origins).join("\n")
        )?;
    }
    Ok(all)
}

/// Finds the license files in a crate's whole tree, since the C libraries that it bundles have
/// their own terms.
fn files_with_terms(folder: &Path) -> Result<Vec<PathBuf>> {
    let is_named = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        NAMES.iter().any(|beginning| name.starts_with(beginning))
    };
    let mut files = Vec::new();
    for entry in
        fs::read_dir(folder).with_context(|| format!("failed to read {}", folder.display()))?
    {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            files.extend(files_with_terms(&path)?);
        } else if (is_named(&path) || is_named(folder))
            && !CODE.iter().any(|code| path.extension().is_some_and(|end| end == *code))
        {
            files.push(path);
        }
    }
    Ok(files)
}
