//! `swell git-credential`: a credential helper (gitcredentials(7)) that gives git the token for the
//! configured server. The token then does not have to appear in a remote's URL.

use std::io::{self, BufRead as _, Read as _};

use crate::{
    context::Context,
    credentials,
    failure::{Exit, Failure, Result},
};
use swell_client::Url;

/// Maximum number of bytes read from git's request.
const REQUEST_BYTES_MAX: u64 = 64 << 10;

/// Options of `swell git-credential`
#[derive(Debug, clap::Args)]
pub struct GitCredentialArgs {
    /// Operation that git asks for; only `get` is answered
    operation: String,
}

/// Runs `swell git-credential`. Prints nothing for any other host, so that git asks its next
/// helper.
pub fn run(context: &Context, args: GitCredentialArgs) -> Result<Exit> {
    let lines = io::stdin().lock().take(REQUEST_BYTES_MAX).lines().map_while(io::Result::ok);
    let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let addr = context.settings.value("addr").unwrap_or_default();
    if args.operation == "get" && addr.split(',').any(|addr| is_for(&request, addr)) {
        let missing = || {
            Failure::usage(format!("there is no token for {addr}"))
                .hint("store one with `swell login`")
        };
        let token = credentials::find(&context.settings, &context.var)?.ok_or_else(missing)?;
        context.output.print(&format!("username=token\npassword={token}\n"))?;
    }
    Ok(Exit::Done)
}

/// Whether git asks about the scheme, host and port of `addr`.
fn is_for(request: &[String], addr: &str) -> bool {
    let value = |key: &str| {
        request.iter().rev().find_map(|line| line.strip_prefix(key)).unwrap_or_default()
    };
    let asked = format!("{}://{}", value("protocol="), value("host="));
    let Ok(asked) = Url::parse(&asked) else { return false };
    let Ok(ours) = Url::parse(addr) else { return false };
    !value("host=").contains(['@', '/', '\\', '?', '#']) && asked.origin() == ours.origin()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_given_for_its_server_only() {
        let asks = |protocol, host| {
            is_for(
                &[format!("protocol={protocol}"), format!("host={host}")],
                "https://swell.example/",
            )
        };
        assert!(asks("https", "swell.example") && asks("https", "swell.example:443"));

        for host in [
            "",
            "swell.example:444",
            "swell.example.evil",
            "swell.example#.evil",
            "evil@swell.example",
        ] {
            assert!(!asks("https", host), "{host}");
        }
        assert!(!asks("http", "swell.example"));
    }
}
