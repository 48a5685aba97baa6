//! The context that every command runs in: output, settings, API client and clock.

use std::{io, path::Path, sync::Arc, time::Duration};

use jiff::tz::TimeZone;

use super::{
    check::Check,
    config::Settings,
    credentials,
    failure::Result,
    globals::Globals,
    interrupt::Interrupt,
    output::{ColorChoice, Output},
    recovery::Recovery,
    trust,
};
use swell_client::Client;
use swell_system::clock::unix_ms;

/// Functions that `main` supplies from crates that the client does not depend on.
#[derive(Clone)]
pub struct Hooks {
    /// Packs a directory as an artifact into the writer. Every file gets the given modification
    /// time, in seconds since 1970.
    pub pack: fn(&Path, &mut dyn io::Write, u64) -> anyhow::Result<()>,
    /// Checks which isolation features this machine offers to builds, for `swell doctor`. May
    /// block.
    pub isolation: fn() -> Vec<Check>,
    pub recovery: &'static dyn Recovery,
}

/// Looks up an environment variable.
pub type Variables = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// The context that every command runs in.
pub struct Context {
    pub output: Arc<Output>,
    pub settings: Settings,
    pub hooks: Hooks,
    /// The time zone of displayed times.
    pub zone: TimeZone,
    pub pace: Pace,
    /// Signals that the user has pressed Ctrl-C.
    pub interrupt: Interrupt,
    pub var: Variables,
}

/// Intervals and limits of following a build or rollout.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// Polling interval when no event arrives. The elapsed time changes even without events.
    pub poll_every: Duration,
    /// Minimum time between two requests, however fast events arrive.
    pub events_pause: Duration,
    /// Polling interval while the event stream or the server is unavailable, and while a bake
    /// measures traffic.
    pub retry_every: Duration,
    /// Without a terminal, the interval at which the current wait reason and a bake's metrics are
    /// printed again.
    pub heartbeat_every: Duration,
    /// How long the server may be unreachable before following ends.
    pub away_max: Duration,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            poll_every: Duration::from_secs(10),
            events_pause: Duration::from_millis(250),
            retry_every: Duration::from_secs(1),
            heartbeat_every: Duration::from_secs(10),
            away_max: swell_client::sse::AWAY_MAX,
        }
    }
}

impl Context {
    /// The context of this process.
    pub fn of_process(
        globals: &Globals,
        hooks: Hooks,
    ) -> Result<Self, (Box<Output>, super::Failure)> {
        let output = |choice| Output::of_process(globals.json, globals.quiet, choice);
        let settings = match Settings::load(globals) {
            Ok(settings) => settings,
            Err(failure) => {
                return Err((
                    Box::new(output(globals.color.unwrap_or(ColorChoice::Auto))),
                    failure,
                ));
            }
        };

        Ok(Self {
            output: Arc::new(output(settings.color())),
            settings,
            hooks,
            zone: TimeZone::system(),
            pace: Pace::default(),
            interrupt: Interrupt::default(),
            var: Box::new(|name| std::env::var(name).ok()),
        })
    }

    /// A client for the configured server, with the token for that server.
    pub fn client(&self) -> Result<Client> {
        let token = credentials::find(&self.settings, &self.var)?;
        self.client_with(token, self.authorities()?.as_deref())
    }

    /// A client for the configured server that uses `token`. It trusts the CA certificates in the
    /// PEM text `authorities`, or the system's if that is `None`.
    pub fn client_with(&self, token: Option<String>, authorities: Option<&str>) -> Result<Client> {
        let authorities = authorities.map(trust::parse).transpose()?.unwrap_or_default();
        let output = Arc::clone(&self.output);
        Ok(Client::new(
            self.settings.servers(),
            authorities,
            token,
            self.settings.request_timeout().as_duration(),
            Arc::new(move |warning: String| output.warn(warning)),
        )?)
    }

    /// The CA certificates that were configured or stored for the server, as PEM.
    pub fn authorities(&self) -> Result<Option<String>> {
        trust::file(&self.settings, &self.var).map(|path| trust::read(&path)).transpose()
    }

    /// The current time, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        unix_ms()
    }
}
