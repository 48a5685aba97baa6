//! The key `backup` of a service, which says how its data is saved.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use swell_values::units::Millis;

use crate::{command::read_command, read::Value, written_forms};

const DAY: Millis = Millis::from_secs(86_400);

/// How snapshots of the service's `data` are taken. Write `backup = false` for a cache, which needs
/// none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields, extend("type" = ["object", "boolean"]))]
pub struct Backup {
    #[schemars(skip)]
    pub is_enabled: bool,
    /// Time between two scheduled snapshots (1m to 30d).
    #[schemars(with = "written_forms::DurationText")]
    pub every: Millis,
    /// The longest time for which the service is frozen while its files are copied (100ms to 5m).
    /// PostgreSQL is not frozen.
    #[schemars(with = "written_forms::DurationText")]
    pub pause: Millis,
    /// A command that writes a dump to its standard output, in place of a copy of the files. It
    /// runs beside the instance.
    pub command: Vec<String>,
    /// The command that reads such a dump from its standard input. It runs beside a new instance
    /// that has started without data.
    pub restore: Vec<String>,
}

impl Default for Backup {
    fn default() -> Self {
        Self {
            is_enabled: true,
            every: DAY,
            pause: Millis::from_secs(2),
            command: Vec::new(),
            restore: Vec::new(),
        }
    }
}

impl Backup {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn read(value: Value<'_>, has_data: bool) -> Option<Self> {
        if !has_data {
            let help = "name the directories to keep in `data`, or remove `backup`".to_owned();
            value.report("bad_value", "this service has no data to back up".to_owned(), Some(help));
            return None;
        }
        let default = Self::default();
        if !value.is_table() {
            return Some(Self { is_enabled: value.boolean()?, ..default });
        }

        let section = value.section()?;
        let minute = Millis::from_secs(60);
        let backup = Self {
            is_enabled: true,
            every: section.or("every", DAY, |value| value.duration(minute, Millis(30 * DAY.0))),
            pause: section
                .or("pause", default.pause, |it| it.duration(Millis(100), Millis(5 * minute.0))),
            command: section.or("command", Vec::new(), |value| read_command(&value)),
            restore: section.or("restore", Vec::new(), |value| read_command(&value)),
        };
        if backup.command.is_empty() != backup.restore.is_empty() {
            let message = "`backup.command` and `backup.restore` need each other".to_owned();
            let help = "name the command that writes a dump, and the one that reads it".to_owned();
            value.report("bad_value", message, Some(help));
        }
        section.finish();
        Some(backup)
    }
}
