//! Checks that a Prometheus query reads only the series of one pipeline. It never rewrites a query,
//! and it refuses all syntax that it does not know. Prometheus decides whether the rest is valid.

use swell_values::ids::PipelineName;

/// The words that can stand alone without naming a metric.
const KEYWORDS: [&str; 10] =
    ["and", "or", "unless", "atan2", "bool", "offset", "inf", "nan", "group_left", "group_right"];
/// The words after which parentheses hold names of labels.
const MODIFIERS: [&str; 6] = ["by", "without", "on", "ignoring", "group_left", "group_right"];
/// The function that reads series which its arguments do not select.
const JOINING_FUNCTION: &str = "info";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token<'q> {
    Word(&'q str),
    /// A number, a duration, or the range of a subquery.
    Number,
    /// What stands between quotes, with its escapes.
    Text(&'q str),
    Sign(char),
}

use Token::{Number, Sign, Text, Word};

/// Whether every selector in `query` requires `pipeline` or one of its releases as a label.
pub(crate) fn is_limited_to(query: &str, pipeline: &PipelineName) -> bool {
    let Some(tokens) = tokens(query) else { return false };
    let mut rest = tokens.as_slice();
    while !rest.is_empty() {
        let Some(after) = skip_allowed(rest, pipeline) else { return false };
        rest = after;
    }
    true
}

/// Skips the first element of a query. None if it could read the series of others.
fn skip_allowed<'t>(tokens: &'t [Token<'t>], pipeline: &PipelineName) -> Option<&'t [Token<'t>]> {
    match tokens {
        [Word(_), Sign('{'), rest @ ..] | [Sign('{'), rest @ ..] => skip_matchers(rest, pipeline),
        [Word(word), Sign('('), rest @ ..] if is_among(word, &MODIFIERS) => skip_labels(rest),
        [Word(function), Sign('('), rest @ ..] => (*function != JOINING_FUNCTION).then_some(rest),
        [Word(_), Word(word), Sign('('), rest @ ..] if is_among(word, &["by", "without"]) => {
            skip_labels(rest)
        }
        [Word(word), rest @ ..] => is_among(word, &KEYWORDS).then_some(rest),
        [_, rest @ ..] => Some(rest),
        [] => None,
    }
}

fn is_among(word: &str, words: &[&str]) -> bool {
    words.iter().any(|known| known.eq_ignore_ascii_case(word))
}

/// Skips names of labels, and their closing parenthesis.
fn skip_labels<'t>(tokens: &'t [Token<'t>]) -> Option<&'t [Token<'t>]> {
    let end = tokens.iter().position(|token| !matches!(token, Word(_) | Text(_) | Sign(',')))?;
    tokens[end..].strip_prefix(&[Sign(')')])
}

/// Skips the matchers of a selector and its closing brace, if one of them names `pipeline`.
fn skip_matchers<'t>(tokens: &'t [Token<'t>], pipeline: &PipelineName) -> Option<&'t [Token<'t>]> {
    let end = tokens.iter().position(|token| *token == Sign('}'))?;
    let mut is_limited = false;
    for matcher in tokens[..end].split(|token| *token == Sign(',')) {
        match matcher {
            [Word("pipeline"), Sign('='), Text(name)] => is_limited |= *name == pipeline.as_str(),
            [Word("release"), Sign('='), Text(release)] => {
                is_limited |= release.starts_with(&format!("{pipeline}@"));
            }
            [] | [Text(_)] | [_, Sign('='), Text(_)] => {}
            [_, Sign('=' | '!'), Sign('=' | '~'), Text(_)] => {}
            // Some servers allow `or` between matchers.
            _ => return None,
        }
    }
    is_limited.then_some(&tokens[end + 1..])
}

/// None if the query has a comment, an open quote or an unknown character.
fn tokens(query: &str) -> Option<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    let mut rest = query.trim_ascii_start();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '"' | '\'' | '`' => quoted_length(rest, first)?,
            '0'..='9' | '.' => word_length(rest, ".:"),
            'a'..='z' | 'A'..='Z' | '_' | ':' => word_length(rest, "_:"),
            _ if "(){}[],+-*/%^=!<>~@".contains(first) => 1,
            _ => return None,
        };
        let (text, after) = rest.split_at(length);
        tokens.push(match first {
            '"' | '\'' | '`' => Text(&text[1..length - 1]),
            '0'..='9' | '.' => Number,
            'a'..='z' | 'A'..='Z' | '_' | ':' => Word(text),
            _ => Sign(first),
        });
        rest = after.trim_ascii_start();
    }
    Some(tokens)
}

/// The length of the letters, digits and `others` with which `text` begins.
fn word_length(text: &str, others: &str) -> usize {
    text.find(|c: char| !c.is_ascii_alphanumeric() && !others.contains(c)).unwrap_or(text.len())
}

/// The length of the string with which `text` begins, including both quotes.
fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let mut is_escaped = false;
    for (index, c) in text.char_indices().skip(1) {
        if c == quote && !is_escaped {
            return Some(index + 1);
        }
        // Servers disagree on whether a backslash escapes a backtick.
        if c == quote && quote == '`' {
            return None;
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    None
}

#[cfg(test)]
mod tests {
    use swell_values::testing::name;

    use super::*;

    fn is_allowed(query: &str) -> bool {
        is_limited_to(&query.replace("OWN", "pipeline='shop'"), &name("shop"))
    }

    #[test]
    fn usual_queries_of_own_series_are_allowed() {
        for query in [
            r#"max(queue_depth{release="shop@3"})"#,
            "histogram_quantile(.99, sum by (le) (rate(a:b{OWN, code=~'5..',}[5m] offset 1h)))",
            "sum(a{OWN}) WITHOUT (b, c) / on (d) group_left e{f!='}', OWN} > bool 1e-3",
            "max_over_time({'a.b', OWN}[10m:30s] @ end()) or vector(0)",
            r#"label_replace(a{OWN}, "b", "é\"", "c", `\d+`)"#,
        ] {
            assert!(is_allowed(query), "{query}");
        }
    }

    #[test]
    fn query_with_any_other_selector_is_refused() {
        for query in [
            "revenue",
            "{__name__='revenue'}",
            "revenue{pipeline='search'}",
            "revenue{pipeline!='shop'}",
            "revenue{pipeline=~'shop|search'}",
            "revenue{release='shopping@1'}",
            "a{OWN} + :revenue",
            "revenue or (a{OWN})",
            "a{OWN} or (revenue)",
            "sum by (a) (revenue)",
            "a{OWN} * on () group_left (revenue{})",
            "revenue{OWN, a='' or b=''}",
            "revenue # {OWN}",
            r#"revenue{a="\",OWN,b=\""}"#,
            r"a{OWN, b=`\`} or revenue{c=`\`}",
            "info(a{OWN})",
            "revenue{OWN",
        ] {
            assert!(!is_allowed(query), "{query}");
        }
    }
}
