//! The options that every command takes. This module does not depend on the commands, so that the
//! settings and the context can use it.

use std::path::PathBuf;

use super::output::ColorChoice;

/// The options that every command takes.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub struct Globals {
    /// Print the result as JSON; server, agent, gateway and dev write their logs as JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// Addresses of servers, such as https://10.0.0.1:7400,https://10.0.0.2:7400
    #[arg(long, global = true, value_name = "URL")]
    pub addr: Option<String>,
    /// PEM file of the CA certificates that verify the servers
    #[arg(long, global = true, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Configuration file to read instead of the default one
    #[arg(long = "config", global = true, value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// Whether `--config` and SWELL_CONFIG name a role's file, which has no client settings
    #[arg(skip)]
    pub is_config_of_role: bool,
    /// File that holds the token
    #[arg(long, global = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// When to use colors in the output
    #[arg(long, global = true, value_name = "WHEN", value_enum)]
    pub color: Option<ColorChoice>,
    /// Print only the result and errors, no progress
    #[arg(long, short, global = true)]
    pub quiet: bool,
}
