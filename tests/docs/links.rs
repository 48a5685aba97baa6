//! Checks that every relative link, anchor and image in a Markdown file exists. The same holds for
//! every page that source or configuration files name.
//!
//! The check uses no network, so it skips links to other sites.

use std::collections::{BTreeMap, BTreeSet};

use pulldown_cmark::{Event, LinkType, Options, Parser, Tag, TagEnd};

use crate::repository::{self, Files, line_at};

/// The links and the anchors of a Markdown file.
#[derive(Default)]
struct Page {
    /// Targets of links and images, each with its offset in the text.
    links: Vec<(usize, String)>,
    anchors: BTreeSet<String>,
}

impl Page {
    fn of(text: &str) -> Self {
        let mut page = Self::default();
        let mut heading = String::new();
        for (event, range) in
            Parser::new_ext(text, Options::ENABLE_TABLES | Options::ENABLE_FOOTNOTES)
                .into_offset_iter()
        {
            match event {
                Event::Start(Tag::Link { link_type: LinkType::Email, .. }) => {}
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push((range.start, dest_url.into_string()));
                }
                Event::Html(html) | Event::InlineHtml(html) => {
                    page.links.extend(
                        attributes(&html, &["href", "src"])
                            .into_iter()
                            .map(|target| (range.start, target)),
                    );
                    page.anchors.extend(attributes(&html, &["id", "name"]));
                }
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(words) | Event::Code(words) => heading.push_str(&words),
                Event::End(TagEnd::Heading(_)) => page.add_heading(&heading),
                _ => {}
            }
        }
        page
    }

    /// GitHub numbers the anchors of repeated headings: `usage`, `usage-1`, `usage-2`.
    fn add_heading(&mut self, heading: &str) {
        let first = slug(heading);
        let mut anchor = first.clone();
        let mut number = 0;
        while !self.anchors.insert(anchor) {
            number += 1;
            anchor = format!("{first}-{number}");
        }
    }
}

/// The anchor that GitHub gives a heading.
pub fn slug(heading: &str) -> String {
    heading
        .to_lowercase()
        .replace(' ', "-")
        .replace(|c: char| !(c.is_alphanumeric() || c == '-' || c == '_'), "")
}

/// The values of the HTML attributes with one of these names.
fn attributes(html: &str, names: &[&str]) -> Vec<String> {
    let mut values = Vec::new();
    for name in names {
        for rest in html.split(format!(" {name}=\"").as_str()).skip(1) {
            values.extend(rest.split('"').next().map(str::to_owned));
        }
    }
    values
}

/// Resolves a link in `file` to a path within the repository. Returns `None` if the link leaves the
/// repository.
fn resolve(file: &str, link: &str) -> Option<String> {
    if link.is_empty() {
        return Some(file.to_owned());
    }
    let mut parts: Vec<&str> =
        if link.starts_with('/') { Vec::new() } else { file.split('/').collect() };
    parts.pop();
    for part in link.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

/// Why a link in `file` is broken, if it is.
fn fault(
    files: &Files,
    pages: &BTreeMap<&str, Page>,
    file: &str,
    target: &str,
) -> Option<&'static str> {
    let (link, anchor) = target.split_once('#').unwrap_or((target, ""));
    if link.contains(':') || link.starts_with("//") {
        return None;
    }

    let Some(path) = resolve(file, link) else { return Some("leads out of the repository") };
    let directory = format!("{path}/");
    if !(path.is_empty()
        || files.contains_key(&path)
        || files.keys().any(|other| other.starts_with(&directory)))
    {
        return Some("does not exist");
    }

    let page = pages.get(path.as_str())?;
    (!anchor.is_empty() && !page.anchors.contains(anchor))
        .then_some("names no heading of that page")
}

/// The pages and images below docs/ that a text names, as links from the root of the repository,
/// each with its offset.
fn mentions(text: &str) -> Vec<(usize, String)> {
    let is_of_path = |c: char| c.is_ascii_alphanumeric() || "/._-#".contains(c);
    let mut found = Vec::new();
    for (offset, _) in
        text.match_indices("docs/").filter(|(offset, _)| !text[..*offset].ends_with(is_of_path))
    {
        let target =
            text[offset..].split(|c: char| !is_of_path(c)).next().unwrap().trim_end_matches('.');
        let path = target.split('#').next().unwrap();
        if [".md", ".png", ".svg"].iter().any(|extension| path.ends_with(*extension)) {
            found.push((offset, format!("/{target}")));
        }
    }
    found
}

/// Each broken link as `FILE:LINE: TARGET FAULT`.
fn broken(files: &Files) -> Vec<String> {
    let markdown = files.iter().filter(|(file, _)| file.ends_with(".md"));
    let pages: BTreeMap<&str, Page> =
        markdown.map(|(file, text)| (file.as_str(), Page::of(text))).collect();
    let mut found = Vec::new();

    // Skips this file, whose tests contain broken links on purpose.
    for (file, text) in files.iter().filter(|(file, _)| file.as_str() != file!()) {
        let links =
            pages.get(file.as_str()).map_or_else(|| mentions(text), |page| page.links.clone());
        for (offset, target) in links {
            if let Some(fault) = fault(files, &pages, file, &target) {
                found.push(format!("{file}:{}: {target} {fault}", line_at(text, offset)));
            }
        }
    }
    found
}

#[test]
fn every_link_leads_somewhere() {
    let broken = broken(&repository::files());
    assert!(broken.is_empty(), "{} broken links:\n{}", broken.len(), broken.join("\n"));
}

/// The broken links of `file`, in a repository that also has one guide and one image.
fn broken_in(file: &str, text: &str) -> Vec<String> {
    let guide = "# Roll back\n\n## What `swell why` says: (really)?\n\n## Roll back\n\n<a id=\"end\"></a>\n\n```sh\n# comment\n```\n";
    broken(&repository::planted(&[
        ("docs/guides/a.md", guide),
        ("docs/images/a.png", ""),
        (file, text),
    ]))
}

#[test]
fn planted_broken_links_are_caught() {
    assert_eq!(
        broken_in("README.md", "one\n\n[two](docs/b.md)"),
        ["README.md:3: docs/b.md does not exist"]
    );

    for text in [
        "[a](a.md)",
        "[a](guides/A.md)",
        "[a](../../README.md)",
        "[a](#roll-back)",
        "[a](guides/a.md#roll-back-2)",
        "[a](guides/a.md#comment)",
        "![a](images/b.png)",
        "<img src=\"images/b.png\">",
        "[a][b]\n\n[b]: guide",
        "| a |\n|---|\n| [a](a.md) |",
    ] {
        assert_eq!(broken_in("docs/README.md", text).len(), 1, "{text}");
    }

    for text in ["# See docs/b.md.", "// (docs/guides/a.md#gone)", "\"docs/images/b.png\""] {
        assert_eq!(broken_in("config/server.toml", text).len(), 1, "{text}");
    }
}

#[test]
fn links_that_lead_somewhere_pass() {
    let page = "# Top\n\n[a](#top) [a](guides/) [a](..) [a](/docs/guides/a.md) [a](./guides/../guides/a.md#roll-back-1) \
                [a](guides/a.md#what-swell-why-says-really) [a](guides/a.md#end) ![a](images/a.png) \
                [a](https://example.org/b.md#c) <ada@example.org> `[a](b.md)`";
    assert_eq!(broken_in("docs/README.md", page), [""; 0]);
    assert_eq!(
        broken_in("src/main.rs", "// docs/guides/a.md#end. docs/** https://example.org/docs/b.md"),
        [""; 0]
    );
}
