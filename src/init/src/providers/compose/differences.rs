//! Compares a service as it is converted with what Compose would run on this machine, where an
//! ignored env file or an override file may guard it. Only names leave this module, never values.

use super::entry::Entry;
use crate::{
    address,
    draft::{Draft, Service},
    secrets::{Secrets, has_secrets, is_secret_name, is_switch},
    text::{captures, matches},
    variables::{for_production, is_name},
};

/// The names of settings that may decide who gets in. Any switch may do that too.
const GUARDS: &str = concat!(
    r"(?i)AUTH|LOGIN|SIGN_?(UP|IN)|REGIST(ER|RATION)|ANONYM|GUEST|PRIVATE|ALLOW|WHITELIST|CIDR|",
    r"ACCESS|ADMIN|OIDC|SAML|LDAP|SECUR|PROTECT|RESTRICT|PASSW|CREDENTIAL|",
    r"(\A|[_-])(ACL|SSO|IPS|PASS|TOKEN)([_-]|\z)",
);
/// The names of those that do not.
const GUARDS_NOTHING: &str = concat!(
    r"(?i)DEBUG|RELOAD|POLLING|UNBUFFERED|BYTECODE|TELEMETRY|SMTP|MAIL_|ALLOWED_(HOSTS|ORIGINS)|",
    r"(\A|_)(LOG|LOGGING|DB|DATABASE|POSTGRES|MYSQL|REDIS|AWS|S3)_|\A(SWELL|COMPOSE)_",
);

/// The names of the settings in which the two readings of a service differ.
#[derive(Default)]
pub struct Differences {
    /// The secrets that have a value only on this machine.
    secrets: Vec<String>,
    /// The variables and the command's options that may decide who gets in.
    guards: Vec<String>,
    others: Vec<String>,
}

impl Differences {
    /// Compares `entry` with `local`. Unless this machine `has_own_variables`, it only lacks the
    /// copy of a template, so a variable that is missing here says nothing.
    pub fn of(entry: &Entry<'_>, local: &Entry<'_>, has_own_variables: bool) -> Self {
        let ours = &entry.keys["environment"];
        let theirs = &local.keys["environment"];
        let only_ours = ours.entries().filter(|(name, _)| theirs.get(name).is_none());
        let mut found = Self::default();
        for (name, _) in theirs.entries().chain(only_ours).filter(|(name, _)| is_name(name)) {
            let [value, here] = [ours, theirs].map(|all| all[name].text().unwrap_or_default());
            let is_lacking = !has_own_variables && (here.is_empty() || theirs[name].is_open);
            let is_replaced = has_secrets(value)
                || address::is_in(value)
                || for_production(name, here).is_some()
                || is_secret_name(name) && !is_switch(value);
            if !value.eq_ignore_ascii_case(here) && !is_lacking && !is_replaced {
                found.add(name, value, here);
            }
        }
        let [ours, theirs] = [entry, local].map(|it| captures(r" (--[a-z-]+)", &it.command_line()));
        let is_lost = |option: &String| !ours.contains(option) && may_guard(option);
        found.guards.extend(theirs.into_iter().filter(is_lost));
        found
    }

    fn add(&mut self, name: &str, value: &str, here: &str) {
        let has_switch = [value, here].iter().any(|it| !it.is_empty() && is_switch(it));
        let list =
            if value.is_empty() && has_secrets(&Secrets::default().conceal_variable(name, here)) {
                &mut self.secrets
            } else if may_guard(name) || has_switch && !matches(GUARDS_NOTHING, name) {
                &mut self.guards
            } else {
                &mut self.others
            };
        list.push(name.to_owned());
    }

    /// The settings without which the service may be open. `asks` says that [`Self::apply`] counts.
    pub fn guards(self, asks: bool) -> Vec<String> {
        let lost = self.secrets.into_iter().filter(|name| !asks && may_guard(name));
        self.guards.into_iter().chain(lost).collect()
    }

    /// Asks for the secrets that `service` would lose, and names the other settings.
    pub fn apply(&self, draft: &mut Draft, service: &mut Service) {
        for name in &self.secrets {
            if !service.secrets.contains_key(name) {
                service.set_secret(name, draft.secrets.add_variable(name, ""));
            }
        }
        let names = [&self.guards[..], &self.others[..]].concat().join(", ");
        if !names.is_empty() {
            draft.check(format!(
                "service.{}: these differ in this machine's env files or override file, whose \
                 values are not used: {names}",
                service.name
            ));
        }
    }
}

fn may_guard(name: &str) -> bool {
    matches(GUARDS, name) && !matches(GUARDS_NOTHING, name)
}
