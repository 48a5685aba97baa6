//! Validates every pipeline file that people may copy: those of the examples, and the complete ones
//! in Markdown files.

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TagEnd};
use swell_pipeline_file::{PipelineFile, render_all};

use crate::repository::{self, Files, line_at};

/// The first line that marks a TOML block as a whole pipeline file rather than a fragment.
const FIRST_LINE: &str = "# swell.toml";

/// The location and the text of each pipeline file.
fn pipeline_files(files: &Files) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (file, text) in files {
        if file == "config/swell.example.toml"
            || (file.starts_with("examples/") && file.ends_with("/swell.toml"))
        {
            found.push((file.clone(), text.clone()));
        } else if file.ends_with(".md") {
            let whole = toml_blocks(text)
                .into_iter()
                .filter(|(_, block)| block.lines().next() == Some(FIRST_LINE));
            found.extend(
                whole.map(|(line, block)| (format!("{file}, block at line {line}"), block)),
            );
        }
    }
    found
}

/// The first line number and the text of each fenced TOML block in a Markdown text.
fn toml_blocks(text: &str) -> Vec<(usize, String)> {
    let mut blocks = Vec::new();
    let mut open: Option<(usize, String)> = None;
    for (event, range) in Parser::new(text).into_offset_iter() {
        match event {
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language)))
                if language.starts_with("toml") =>
            {
                open = Some((line_at(text, range.start), String::new()));
            }
            Event::Text(lines) => {
                if let Some((_, block)) = &mut open {
                    block.push_str(&lines);
                }
            }
            Event::End(TagEnd::CodeBlock) => blocks.extend(open.take()),
            _ => {}
        }
    }
    blocks
}

/// What `swell validate` says of each file that is invalid.
fn problems(found: &[(String, String)]) -> Vec<String> {
    found
        .iter()
        .filter_map(|(place, text)| {
            PipelineFile::parse(text).err().map(|all| render_all(&all, place, text))
        })
        .collect()
}

#[test]
fn every_pipeline_file_is_valid() {
    let found = pipeline_files(&repository::files());
    for directory in ["config/", "docs/", "examples/"] {
        assert!(
            found.iter().any(|(place, _)| place.starts_with(directory)),
            "no pipeline file was found in {directory}"
        );
    }
    let problems = problems(&found);
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn planted_invalid_files_are_caught_and_fragments_pass() {
    let invalid = "[build]\nmemroy = \"4GiB\"\n";
    let whole = format!("```toml\n{FIRST_LINE}\n{invalid}```\n");
    for (file, text, count) in [
        ("config/swell.example.toml", invalid.to_owned(), 1),
        ("examples/shop/api/swell.toml", invalid.to_owned(), 1),
        ("README.md", format!("{whole}\n{whole}"), 2),
        ("README.md", format!("1. Write this:\n\n   {}", whole.replace('\n', "\n   ")), 1),
        ("README.md", format!("```toml\n{invalid}```\n"), 0),
    ] {
        let problems = problems(&pipeline_files(&repository::planted(&[(file, text.as_str())])));
        assert_eq!(
            problems.iter().filter(|problem| problem.contains("`memroy`")).count(),
            count,
            "{text}"
        );
    }
}
