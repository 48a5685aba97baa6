//! Finds the users with which services log in to a database, and which nothing creates. Under
//! Compose, a person adds them later. Here, a service that cannot log in fails the whole rollout.

use std::collections::BTreeSet;

use super::entry::Entry;
use crate::{
    draft::Draft,
    secrets::{Source, marker, secrets_in},
    stores::Store,
    text::{captures, matches, name_from, shell},
};

/// The images whose entry point runs [`SCRIPT`] when it creates the data.
const POSTGRES: &str = r"\A(docker\.io/)?(library/)?postgres(:|\z)";
const SCRIPT: &str = "/docker-entrypoint-initdb.d/users.sql";

/// Lets PostgreSQL create such users, and names those of other databases.
pub fn create_missing(entries: &[Entry<'_>], draft: &mut Draft) {
    for database in
        entries.iter().filter(|it| it.image().is_some() && it.store().is_some_and(Store::is_sql))
    {
        let users = missing(entries, database);
        let name = database.name;
        if users.is_empty() || create(draft, name, &users).is_some() {
            continue;
        }
        for user in users {
            draft.check(format!(
                "NOTHING CREATES THE USER {user} in {name}, unless the application does. A \
                 service that cannot log in FAILS THE WHOLE ROLLOUT: before the first launch, \
                 mount a script that creates the user in /docker-entrypoint-initdb.d, with \
                 `files`; or remove that service, and what leads to it"
            ));
        }
    }
}

fn missing(entries: &[Entry<'_>], database: &Entry<'_>) -> BTreeSet<String> {
    if database.mounts().iter().any(|mount| mount.target.contains("initdb")) {
        return BTreeSet::new();
    }
    let known = captures(r"^\w*USER(?:NAME)?=(.*)", &database.environment_lines());
    let url = format!(r"://(\w+)(?::[^@\s]*)?@{}[:/]", regex::escape(database.name));
    let users = entries.iter().flat_map(|it| captures(&url, &it.environment_lines()));
    users.filter(|it| !known.contains(it) && !["postgres", "root"].contains(&it.as_str())).collect()
}

/// Gives the accessory `host` a script that creates `users`. They may add schemas and tables to its
/// database, but cannot read those of others. None if that is not possible.
fn create(draft: &mut Draft, host: &str, users: &BTreeSet<String>) -> Option<()> {
    let index = draft.accessories.iter().position(|it| it.name == name_from(host))?;
    let mut accessory = draft.accessories[index].clone();
    if !matches(POSTGRES, accessory.image.as_ref()?) || !accessory.command.is_empty() {
        return None;
    }
    let named = accessory.env.get("POSTGRES_DB").or(accessory.env.get("POSTGRES_USER"));
    let database = named.map_or("postgres", String::as_str).to_owned();

    let mut script = format!("cat >{SCRIPT} <<'END'\n");
    for user in users {
        let variable = format!("PASSWORD_OF_{}", user.to_ascii_uppercase());
        accessory.set_secret(&variable, password_of(draft, user, host, &database)?);
        script += &format!(
            "\\set password `printenv {variable}`\n\
             CREATE USER \"{user}\" PASSWORD :'password';\n\
             GRANT CREATE ON DATABASE :\"DBNAME\" TO \"{user}\";\n\
             GRANT CREATE ON SCHEMA public TO \"{user}\";\n"
        );
    }
    script += "END\nexec docker-entrypoint.sh \"$@\"\n";
    if accessory.args.is_empty() {
        accessory.args.push("postgres".to_owned());
    }
    accessory.args = [shell(&script), vec!["sh".to_owned()], accessory.args].concat();
    draft.accessories[index] = accessory;

    let users = Vec::from_iter(users.iter().cloned()).join(", ");
    draft.check(format!(
        "accessory.{host} creates the user {users} at its first start, because none of its \
         mounted files does; if the application does that itself, remove the script from `args`"
    ));
    Some(())
}

/// The secret with the password in the URL with which `user` logs in to `database`.
fn password_of(draft: &Draft, user: &str, host: &str, database: &str) -> Option<String> {
    let end = format!(r"\A@{}(:\d+)?/{}(\?|\z)", regex::escape(host), regex::escape(database));
    let secrets = draft.services.iter().flat_map(|service| service.secrets.values());
    secrets.filter_map(|name| draft.secrets.source_of(name)).find_map(|source| {
        let Source::Composed(url) = source else { return None };
        let password = secrets_in(url).into_iter().next()?;
        let (_, rest) = url.split_once(&format!("://{user}:{}", marker(&password)))?;
        matches(&end, rest).then_some(password)
    })
}
