//! Parses and expands `${…}` variables in commands and environment variables. The caller supplies
//! the values.

use std::fmt;

use swell_values::ids::{PortName, ServiceName};

use crate::read::nearest;

/// A variable that can be written as `${…}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Variable {
    /// `${port.NAME}`: the number of a port of the service, on this target, for this instance.
    Port(PortName),
    /// `${pipeline}`: the pipeline's name.
    Pipeline,
    /// `${service}`: the service's name (in a task: the task's).
    Service,
    /// `${release}`: the release's number.
    Release,
    /// `${environment}`: the environment's name.
    Environment,
    /// `${target}`: the target's name.
    Target,
    /// `${address}`: the address at which probes and gateways reach the target.
    Address,
    /// `${region}`: the target's region.
    Region,
    /// `${zone}`: the target's zone.
    Zone,
    /// `${instance}`: the instance's id on its target. The id changes with each restart.
    Instance,
    /// `${data}`: the deployment's directory on the target, which contains the relative `data`
    /// directories.
    Data,
    /// `${commit}`: the full id of the release's commit.
    Commit,
    /// `${domain}` or `${domain.SERVICE}`: the host name under which users reach a service.
    Domain(Option<ServiceName>),
    /// `${url}` or `${url.SERVICE}`: the URL at which users reach a service, without a final slash.
    Url(Option<ServiceName>),
}

const WORDS: [(&str, Variable); 13] = [
    ("pipeline", Variable::Pipeline),
    ("service", Variable::Service),
    ("release", Variable::Release),
    ("environment", Variable::Environment),
    ("target", Variable::Target),
    ("address", Variable::Address),
    ("region", Variable::Region),
    ("zone", Variable::Zone),
    ("instance", Variable::Instance),
    ("data", Variable::Data),
    ("commit", Variable::Commit),
    ("domain", Variable::Domain(None)),
    ("url", Variable::Url(None)),
];

impl fmt::Display for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Variable::Port(name) => write!(f, "port.{name}"),
            Variable::Domain(Some(service)) => write!(f, "domain.{service}"),
            Variable::Url(Some(service)) => write!(f, "url.{service}"),
            word => f.write_str(
                WORDS.iter().find(|(_, variable)| variable == word).map_or("", |(text, _)| text),
            ),
        }
    }
}

/// Failure to expand a text with `${…}`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InterpolationError {
    /// `${` without `}`.
    #[error("`${{` is never closed; write `$${{` for the two characters themselves")]
    Unclosed,
    /// There is no variable of that name.
    #[error("`${{{name}}}` is not a variable; {hint}")]
    Unknown {
        /// The text in the braces.
        name: String,
        hint: String,
    },
    /// A variable that has no value here.
    #[error("`${{{0}}}` has no value here")]
    NoValue(String),
}

fn variable(name: &str) -> Result<Variable, InterpolationError> {
    if let Some(port) = name.strip_prefix("port.").and_then(|port| port.parse().ok()) {
        return Ok(Variable::Port(port));
    }
    if let Some(service) = name.strip_prefix("domain.").and_then(|service| service.parse().ok()) {
        return Ok(Variable::Domain(Some(service)));
    }
    if let Some(service) = name.strip_prefix("url.").and_then(|service| service.parse().ok()) {
        return Ok(Variable::Url(Some(service)));
    }
    if let Some((_, variable)) = WORDS.iter().find(|(word, _)| *word == name) {
        return Ok(variable.clone());
    }

    let hint = match nearest(name, WORDS.iter().map(|(word, _)| *word)) {
        Some(word) => format!("did you mean `${{{word}}}`?"),
        None => {
            let words: Vec<_> = WORDS.iter().map(|(word, _)| *word).collect();
            format!(
                "there are port.NAME, {}; write `$${{` for the characters themselves",
                words.join(", ")
            )
        }
    };
    Err(InterpolationError::Unknown { name: name.chars().take(80).collect(), hint })
}

enum Piece<'t> {
    Text(&'t str),
    Variable(Variable),
}

/// Splits a text into literal parts and variables. `$${` is a literal `${`, and a `$` without `{`
/// is literal too.
fn pieces(text: &str) -> impl Iterator<Item = Result<Piece<'_>, InterpolationError>> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let Some(dollar) = rest.find('$') else {
            return Some(Ok(Piece::Text(std::mem::take(&mut rest))));
        };
        let (before, after) = rest.split_at(dollar);
        if !before.is_empty() {
            rest = after;
            return Some(Ok(Piece::Text(before)));
        }

        if let Some(inner) = after.strip_prefix("${") {
            let Some(end) = inner.find('}') else {
                rest = "";
                return Some(Err(InterpolationError::Unclosed));
            };
            rest = &inner[end + 1..];
            return Some(variable(&inner[..end]).map(Piece::Variable));
        }

        let is_escape = after.starts_with("$${");
        rest = &after[if is_escape { 3 } else { 1 }..];
        Some(Ok(Piece::Text(if is_escape { "${" } else { "$" })))
    })
}

/// Returns the variables of a text in order.
///
/// # Errors
/// [`InterpolationError`] for the first invalid `${…}`.
pub fn variables(text: &str) -> Result<Vec<Variable>, InterpolationError> {
    let only_variable = |piece| match piece {
        Ok(Piece::Variable(variable)) => Some(Ok(variable)),
        Ok(Piece::Text(_)) => None,
        Err(error) => Some(Err(error)),
    };
    pieces(text).filter_map(only_variable).collect()
}

/// Whether `text` has `${url}` or `${domain}`, of any service.
pub fn names_address(text: &str) -> bool {
    pieces(text)
        .any(|piece| matches!(piece, Ok(Piece::Variable(Variable::Url(_) | Variable::Domain(_)))))
}

/// The most bytes that the servers add to `text` when they fill in what only they know.
pub(super) fn growth_max(text: &str) -> usize {
    /// A URL has a scheme, a name of at most 253 bytes, and a port.
    const VALUE_BYTES_MAX: usize = 300;
    let is_of_servers = |piece: &Result<Piece<'_>, _>| {
        matches!(
            piece,
            Ok(Piece::Variable(Variable::Url(_) | Variable::Domain(_) | Variable::Commit))
        )
    };
    pieces(text).filter(is_of_servers).count() * VALUE_BYTES_MAX
}

/// Replaces the variables that `lookup` knows, and leaves a text for [`expand`].
pub fn expand_some(text: &str, lookup: impl Fn(&Variable) -> Option<String>) -> String {
    rewrite(text, |variable| lookup(variable).map(|value| escape(&value)))
}

/// Turns `${url}` and `${domain}` into those of `service`.
pub(super) fn name_subject(text: &str, service: &ServiceName) -> String {
    rewrite(text, |variable| match variable {
        Variable::Url(None) | Variable::Domain(None) => Some(format!("${{{variable}.{service}}}")),
        _ => None,
    })
}

/// Writes each variable as `written` says, or else as it was. An invalid text stays as it is.
fn rewrite(text: &str, written: impl Fn(&Variable) -> Option<String>) -> String {
    let mut rewritten = String::with_capacity(text.len());
    for piece in pieces(text) {
        match piece {
            Ok(Piece::Text(text)) => rewritten += &escape(text),
            Ok(Piece::Variable(variable)) => {
                rewritten += &written(&variable).unwrap_or_else(|| format!("${{{variable}}}"));
            }
            Err(_) => return text.to_owned(),
        }
    }
    rewritten
}

/// The text that [`expand`] turns into exactly `value`.
pub(super) fn escape(value: &str) -> String {
    value.replace("${", "$${")
}

/// Replaces each `${…}` by the value that `lookup` returns, and each `$${` by `${`. Values are not
/// expanded again.
///
/// An IPv6 `${address}` gets brackets where it needs them: after `//` or `@`, and before a `:`.
pub fn expand(
    text: &str,
    lookup: impl Fn(&Variable) -> Option<String>,
) -> Result<String, InterpolationError> {
    let mut expanded = String::with_capacity(text.len());
    let mut pieces = pieces(text).peekable();
    while let Some(piece) = pieces.next() {
        match piece? {
            Piece::Text(text) => expanded.push_str(text),
            Piece::Variable(variable) => {
                let value = lookup(&variable)
                    .ok_or_else(|| InterpolationError::NoValue(variable.to_string()))?;
                let has_port =
                    matches!(pieces.peek(), Some(Ok(Piece::Text(next))) if next.starts_with(':'));
                let is_in_authority =
                    has_port || expanded.ends_with("//") || expanded.ends_with('@');
                let needs_brackets =
                    variable == Variable::Address && value.contains(':') && is_in_authority;
                expanded.push_str(&if needs_brackets { format!("[{value}]") } else { value });
            }
        }
    }
    Ok(expanded)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn lookup(variable: &Variable) -> Option<String> {
        match variable {
            Variable::Port(name) if name.as_str() == "http" => Some("8080".to_owned()),
            Variable::Release => Some("${zone}".to_owned()),
            _ => None,
        }
    }

    #[test]
    fn fills_in_and_escapes() {
        assert_eq!(expand("0.0.0.0:${port.http}", lookup).unwrap(), "0.0.0.0:8080");
        assert_eq!(
            expand("$${release} costs $5 $$ $", lookup).unwrap(),
            "${release} costs $5 $$ $"
        );
        assert_eq!(
            expand("r${release}", lookup).unwrap(),
            "r${zone}",
            "what is filled in is not looked at again"
        );
        assert_eq!(
            expand("${target}", lookup).unwrap_err().to_string(),
            "`${target}` has no value here"
        );
    }

    #[test]
    fn names_what_it_does_not_know() {
        assert_eq!(
            expand("a ${relese}", lookup).unwrap_err().to_string(),
            "`${relese}` is not a variable; did you mean `${release}`?"
        );
        assert!(matches!(expand("${port.http", lookup), Err(InterpolationError::Unclosed)));
        assert!(expand("${HOME}", lookup).unwrap_err().to_string().contains("$${"));
    }

    #[test]
    fn ipv6_address_has_brackets_only_where_it_needs_them() {
        let fill = |text| expand(text, |_| Some("fd00::1".to_owned())).unwrap();
        let texts = ["${address}", "${address}:80", "http://${address}/", "[${address}]:80"];
        assert_eq!(
            texts.map(fill),
            ["fd00::1", "[fd00::1]:80", "http://[fd00::1]/", "[fd00::1]:80"]
        );
    }

    proptest! {
        #[test]
        fn escaped_text_is_itself(text in any::<String>()) {
            prop_assert_eq!(expand(&escape(&text), lookup).unwrap(), text);
        }

        #[test]
        fn expanding_in_two_steps_gives_the_same(text in r"(\$|\{|\}|a|\$\{url\}|\$\{zone\}){0,12}") {
            let of_servers = |variable: &Variable| {
                matches!(variable, Variable::Url(_)).then(|| "https://a/${zone}".to_owned())
            };
            let all = |variable: &Variable| of_servers(variable).or(Some("z".to_owned()));
            prop_assert_eq!(expand(&expand_some(&text, of_servers), all), expand(&text, all));
        }

        #[test]
        fn never_panics(text in "[${}a-z.é]{0,40}") {
            let _unused = expand(&text, lookup).is_ok();
        }
    }
}
