//! `swell validate`: checks a pipeline file without a server.

use std::{
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
    human,
    output::Tone,
};
use swell_pipeline_file::{Diagnostic, FILE_BYTES_MAX, PipelineFile, Start};
use swell_system::cron::schedule_mistake;

/// `swell validate [FILE]`
#[derive(Debug, clap::Args)]
pub struct ValidateArgs {
    /// Pipeline file to check; `-` reads standard input
    #[arg(default_value = "swell.toml")]
    pub file: PathBuf,
}

/// Runs `swell validate`. Exit code 2 if the file is invalid.
pub fn run(context: &Context, args: ValidateArgs) -> Result<Exit> {
    let name = args.file.display().to_string();
    let text = read(&args.file)?;
    let (file, problems) = match PipelineFile::parse_with_calendar(&text, schedule_mistake) {
        Ok(file) => (Some(file), Vec::new()),
        Err(problems) => (None, problems),
    };
    let notes = file
        .as_ref()
        .map(|file| [data_notes(file), accessory_notes(file)].concat())
        .unwrap_or_default();
    let value =
        json!({ "file": name, "valid": file.is_some(), "problems": problems, "notes": notes });
    let notes: String = notes.iter().flat_map(|note| ["note: ", note.as_str(), "\n"]).collect();

    context.output.result(&value, || match &file {
        Some(file) if !file.can_be_built() => {
            format!("{name} is valid for `swell artifact push`; builds need a [package] section as well\n{notes}")
        }
        Some(_) => format!("{name} is valid\n{notes}"),
        None => {
            let shown: String = problems.iter().map(|problem| shown(context, problem, &name, &text)).collect();
            format!("{shown}{name}: {}, on which every build fails\n", human::count(problems.len() as u64, "problem"))
        }
    })?;
    Ok(if file.is_some() { Exit::Done } else { Exit::Usage })
}

/// What `data` means for the services of `file`.
fn data_notes(file: &PipelineFile) -> Vec<String> {
    let mut notes = Vec::new();
    for (name, service) in file.service.iter().filter(|(_, service)| !service.data.is_empty()) {
        let start = match service.start {
            Start::InPlace => {
                "stops before its next release starts; if two instances may share the data, write \
                 `start = \"beside\"`"
            }
            Start::Beside => "starts beside, so two releases have the data open at once",
        };
        notes.push(format!("{name} has `data` and {start}"));
    }

    if !notes.is_empty() {
        notes.push("each target has a different data directory; nothing copies data".to_owned());
    }
    notes
}

/// What may surprise the author of a file with accessories.
fn accessory_notes(file: &PipelineFile) -> Vec<String> {
    let mut notes = Vec::new();
    for (name, _) in file.accessory.iter().filter(|(_, accessory)| accessory.data.is_empty()) {
        notes.push(format!("{name} has no `data`, so it may start empty on any target"));
    }
    for (name, service) in &file.service {
        if !service.is_private() && !file.accessory.is_empty() {
            notes.push(format!("{name} is on the host's network, where accessories have no names"));
        }
    }
    notes
}

/// Reads the text of a pipeline file; `-` is standard input.
pub(super) fn read(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    if path.as_os_str() == "-" {
        io::stdin().lock().take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    } else {
        let file = fs::File::open(path);
        let read =
            file.and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        read.map_err(|error| {
            file_error("read", path, &error)
                .hint("name another file, or create one with `swell init`")
        })?;
    }

    if bytes.len() > FILE_BYTES_MAX {
        return Err(Failure::usage(format!("`{}` exceeds {FILE_BYTES_MAX} bytes", path.display())));
    }
    String::from_utf8(bytes)
        .map_err(|_| Failure::usage(format!("`{}` is not UTF-8", path.display())))
}

fn shown(context: &Context, found: &Diagnostic, name: &str, text: &str) -> String {
    let rendered = found.render(name, text);
    let rest = rendered.strip_prefix("error").unwrap_or(&rendered);
    format!("{}{rest}\n", context.output.paint(Tone::Bad, "error"))
}
