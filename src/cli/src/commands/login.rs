//! `swell login`: checks a token and the CA certificates against one server, and stores them for
//! all configured servers of the cluster.

use std::io::{self, IsTerminal as _, Read as _};

use nix::sys::termios::{self, LocalFlags, SetArg};
use serde_json::json;

use super::choose;
use crate::{
    config::Origin,
    context::Context,
    credentials,
    failure::{Exit, Failure, Result, file_error},
    trust,
};
use swell_client::api;
use swell_values::digest::Digest;

/// The longest token, in bytes.
const TOKEN_BYTES_MAX: u64 = 4096;

/// Options of `swell login`
#[derive(Debug, clap::Args)]
pub struct LoginArgs {
    /// Hash of the cluster's CA, to trust its servers from now on; `swell cluster ca show` prints
    /// it
    #[arg(long, value_name = "HASH")]
    ca_hash: Option<Digest>,
}

/// Reads the token from `--token-file`, the terminal or standard input, checks it with the server,
/// and stores it.
pub async fn run(context: &Context, args: LoginArgs) -> Result<Exit> {
    let servers = context.settings.servers();
    let addr = context.settings.value("addr").unwrap_or_default();
    if credentials::is_chosen_by_project(&context.settings) {
        let detail = format!(
            "the project file chose the server {addr}, and a token is sent only to a server that you name"
        );
        return Err(Failure::usage(detail)
            .hint(format!("if you trust it, run `swell login --addr {addr}`")));
    }

    let token = match context.settings.value("token_file") {
        Some(path) => std::fs::read_to_string(path)
            .map_err(|error| file_error("read", path.as_ref(), &error))?,
        None => read_token()?,
    };
    let token = token.trim().to_owned();
    if token.is_empty() || !token.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(Failure::usage("the input is not a token")
            .hint("paste the token, or pipe it in: swell login < FILE"));
    }

    let authorities = match args.ca_hash {
        Some(hash) => Some(swell_client::fetch_authority(&servers, hash, &token).await?),
        None => context.authorities()?,
    };
    let client = context.client_with(Some(token.clone()), authorities.as_deref())?;
    let who = client.send(api::get_identity()).await?.view;
    let path = credentials::store(addr, &token, &context.var)?;
    if let Some(pem) = authorities {
        trust::store(&servers, &pem, &context.var)?;
    }

    let result = json!({ "addr": client.addr(), "role": who.role, "name": who.name, "file": path });
    context.output.result(&result, || {
        format!(
            "logged in to {} as {}:{}; token stored in {}\n",
            client.addr(),
            who.role,
            who.name,
            path.display()
        )
    })?;

    if context.settings.get("addr").is_some_and(|addr| matches!(addr.origin, Origin::Flag(_))) {
        context.output.progress(format!(
            "to leave out --addr, run `export SWELL_ADDR={addr}`, or set `addr` in ~/.config/swell/config.toml"
        ));
    }
    Ok(Exit::Done)
}

fn read_token() -> Result<String> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        let mut token = String::new();
        stdin.lock().take(TOKEN_BYTES_MAX).read_to_string(&mut token)?;
        return Ok(token);
    }

    let settings = termios::tcgetattr(&stdin).map_err(io::Error::from)?;
    let mut silent = settings.clone();
    silent.local_flags.remove(LocalFlags::ECHO);
    termios::tcsetattr(&stdin, SetArg::TCSADRAIN, &silent).map_err(io::Error::from)?;

    let token = choose::ask("token (hidden): ");
    // Restore the terminal also when reading failed.
    termios::tcsetattr(&stdin, SetArg::TCSADRAIN, &settings).map_err(io::Error::from)?;
    eprintln!();
    token
}
