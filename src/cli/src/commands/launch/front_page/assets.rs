//! Finds the scripts, style sheets and images of a page. It reads only as much HTML as that takes,
//! and does no I/O.

use swell_client::Url;

/// Elements whose content is not markup, or is not loaded with the page.
const INERT: [&str; 6] = ["script", "style", "textarea", "title", "template", "noscript"];

/// A file that a browser loads with a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asset {
    pub url: Url,
    pub is_image: bool,
}

/// The assets of the page at `address`, each once. Scripts and style sheets come first.
pub fn assets_of(html: &str, address: &Url, count_max: usize) -> Vec<Asset> {
    let mut base = address.clone();
    let mut code = Vec::new();
    let mut images = Vec::new();
    for tag in tags(html) {
        let link = tag.link().map(str::trim).filter(|link| is_address(link));
        let Some(mut url) = link.and_then(|link| base.join(&link.replace("&amp;", "&")).ok())
        else {
            continue;
        };
        url.set_fragment(None);
        if tag.name == "base" {
            base = url;
            continue;
        }

        let asset = Asset { url, is_image: tag.name == "img" };
        let found: &mut Vec<Asset> = if asset.is_image { &mut images } else { &mut code };
        if is_ours(&asset.url, address) && found.len() < count_max && !found.contains(&asset) {
            found.push(asset);
        }
    }
    code.into_iter().chain(images).take(count_max).collect()
}

/// An empty link names the page itself, and one with braces or an entity is not meant literally.
fn is_address(link: &str) -> bool {
    !link.is_empty() && !link.starts_with('#') && !link.contains('{') && !link.contains("&#")
}

/// Whether the application itself should serve `url`. No user can load a file from localhost.
fn is_ours(url: &Url, page: &Url) -> bool {
    url.origin() == page.origin() || is_local(url)
}

/// Whether `url` leads each user to their own machine.
pub fn is_local(url: &Url) -> bool {
    matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "0.0.0.0" | "[::1]"))
}

/// A start tag. Its name and those of its attributes are in lower case.
struct Tag<'h> {
    name: String,
    attributes: Vec<(String, &'h str)>,
}

impl<'h> Tag<'h> {
    fn get(&self, name: &str) -> Option<&'h str> {
        self.attributes.iter().find(|(other, _)| other == name).map(|(_, value)| *value)
    }

    fn link(&self) -> Option<&'h str> {
        let is_loaded = |relation: &str| {
            ["stylesheet", "modulepreload"].iter().any(|it| relation.eq_ignore_ascii_case(it))
        };
        match self.name.as_str() {
            "script" | "img" => self.get("src"),
            "link" if self.get("rel")?.split_whitespace().any(is_loaded) => self.get("href"),
            "base" => self.get("href"),
            _ => None,
        }
    }
}

fn tags(html: &str) -> impl Iterator<Item = Tag<'_>> {
    // The copy has the same offsets, since only ASCII changes.
    let lower = html.to_ascii_lowercase();
    let mut at = 0;
    std::iter::from_fn(move || {
        let after = |from: usize, end: &str| {
            lower[from..].find(end).map_or(lower.len(), |found| from + found + end.len())
        };
        loop {
            at += lower[at..].find('<')? + 1;
            if lower[at..].starts_with("!--") {
                at = after(at, "-->");
            } else if lower[at..].starts_with(|c: char| c.is_ascii_alphabetic()) {
                let (tag, rest) = split_tag(&html[at..]);
                at = html.len() - rest.len();
                if INERT.contains(&tag.name.as_str()) {
                    at = after(at, &format!("</{}", tag.name));
                }
                return Some(tag);
            }
        }
    })
}

/// Reads a start tag from its name on, and returns what follows its attributes.
fn split_tag(text: &str) -> (Tag<'_>, &str) {
    let (name, mut rest) = split_word(text, "/>");
    let mut attributes = Vec::new();
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == '/' || c == '=');
        if rest.is_empty() || rest.starts_with('>') {
            return (Tag { name: name.to_ascii_lowercase(), attributes }, rest);
        }
        let (attribute, after_name) = split_word(rest, "/>=");
        let (value, after_value) = match after_name.trim_start().strip_prefix('=') {
            Some(value) => split_value(value.trim_start()),
            None => ("", after_name),
        };
        attributes.push((attribute.to_ascii_lowercase(), value));
        rest = after_value;
    }
}

fn split_value(text: &str) -> (&str, &str) {
    match text.chars().next() {
        Some(quote @ ('"' | '\'')) => text[1..].split_once(quote).unwrap_or(("", "")),
        _ => split_word(text, ">"),
    }
}

fn split_word<'t>(text: &'t str, ends: &str) -> (&'t str, &'t str) {
    text.split_at(text.find(|c: char| c.is_whitespace() || ends.contains(c)).unwrap_or(text.len()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn found(html: &str, count_max: usize) -> Vec<String> {
        let assets = assets_of(html, &"http://shop.test/a/b".parse().unwrap(), count_max);
        assets.iter().map(|it| it.url.as_str().replace("http://shop.test", "")).collect()
    }

    #[test]
    fn only_what_a_browser_loads_from_the_application_counts() {
        let html = r##"<!doctype html><title>é <img src=no.png></title>
            <IMG alt="a > b" SRC = logo.png><img src="logo.png#x"><img src="data:image/gif,">
            <img src=""><img src="{{ photo }}"><img data-src=lazy.png><!-- <img src=old.png> -->
            <link rel="icon" href="/favicon.ico"><link href='/a.css?v=1&amp;w=2' rel=stylesheet>
            <script>"<script src=text.js>"</script><script defer src="//cdn.test/x.js"></script>
            <script src="http://localhost:5173/dev.js"></script>
            <base href="/app/"><script type=module src=main.js></script><img src="unclosed"##;
        let expected =
            ["/a.css?v=1&w=2", "http://localhost:5173/dev.js", "/app/main.js", "/a/logo.png"];
        assert_eq!(found(html, 10), expected);
        assert_eq!(found(html, 1), expected[..1]);
    }
}
