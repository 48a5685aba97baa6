//! The columns of a database, and the changes to them that may break the release which ran before.
//! Pure.

use swell_records::clone::SchemaChange;

/// The words with which a line of SQLite's `CREATE TABLE` begins if it defines no column.
const CONSTRAINTS: [&str; 5] = ["CONSTRAINT", "PRIMARY", "UNIQUE", "CHECK", "FOREIGN"];

/// One column of a table or a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Column {
    /// Tells the tables of several databases apart.
    pub database: String,
    pub table: String,
    /// PostgreSQL's id of the table. Zero for SQLite.
    pub table_id: u32,
    /// Its place in the table, which a rename keeps.
    pub number: u32,
    pub name: String,
    /// Empty for SQLite, which takes any value in any column.
    pub kind: String,
    /// Whether an insert fails that leaves it out.
    pub is_required: bool,
}

impl Column {
    fn is_beside(&self, other: &Self) -> bool {
        self.database == other.database && self.table == other.table
    }
}

/// What may make statements fail on the columns `after` that worked on those `before`.
pub(super) fn breaking_changes(before: &[Column], after: &[Column]) -> Vec<SchemaChange> {
    let mut changes = Vec::new();
    for old in before.chunk_by(Column::is_beside) {
        let new = Vec::from_iter(after.iter().filter(|it| it.is_beside(&old[0])));
        if new.is_empty() {
            changes.push(SchemaChange::TableGone { table: old[0].table.clone() });
        } else {
            changes.extend(changes_of_table(old, new));
        }
    }
    changes
}

fn changes_of_table(old: &[Column], new: Vec<&Column>) -> Vec<SchemaChange> {
    let (kept, mut added): (Vec<_>, Vec<_>) =
        new.into_iter().partition(|it| old.iter().any(|old| old.name == it.name));
    let mut changes = Vec::new();
    for old in old {
        let table = old.table.clone();
        let column = old.name.clone();
        if let Some(new) = kept.iter().find(|it| it.name == old.name) {
            if !takes_the_same_values(&old.kind, &new.kind) {
                let from = old.kind.clone();
                let to = new.kind.clone();
                changes.push(SchemaChange::TypeChanged { table, column, from, to });
            } else if new.is_required && !old.is_required {
                changes.push(SchemaChange::ColumnRequired { table, column });
            }
        } else if let Some(place) = added.iter().position(|it| it.number == old.number) {
            let to = added.remove(place).name.clone();
            changes.push(SchemaChange::ColumnRenamed { table, column, to });
        } else {
            changes.push(SchemaChange::ColumnDropped { table, column });
        }
    }
    for Column { table, name, .. } in added.into_iter().filter(|it| it.is_required).cloned() {
        changes.push(SchemaChange::ColumnRequired { table, column: name });
    }
    changes
}

/// Whether the type `to` is `from`, or text that may only be longer.
fn takes_the_same_values(from: &str, to: &str) -> bool {
    let length_of = |kind: &str| match kind.strip_prefix("character varying") {
        Some("") => Some(u32::MAX),
        Some(length) => length.strip_prefix('(')?.strip_suffix(')')?.parse().ok(),
        None => (kind == "text").then_some(u32::MAX),
    };
    from == to || length_of(from).zip(length_of(to)).is_some_and(|(from, to)| from <= to)
}

/// The columns of the SQLite table that the statement `sql` creates.
pub(super) fn sqlite_columns(database: &str, table: &str, sql: &str) -> Vec<Column> {
    let is_constraint =
        |words: &Vec<String>| words.first().is_none_or(|it| has_any(it, &CONSTRAINTS));
    let definitions = definitions(sql).into_iter().filter(|words| !is_constraint(words));
    let column = |(number, words): (u32, Vec<String>)| {
        let rest = &words[1..];
        let is_not_null =
            rest.windows(2).any(|it| has_any(&it[0], &["NOT"]) && has_any(&it[1], &["NULL"]));
        let has_value = rest.iter().any(|word| has_any(word, &["DEFAULT", "AS", "PRIMARY"]));
        Column {
            database: database.to_owned(),
            table: table.to_owned(),
            table_id: 0,
            number,
            name: words[0].trim_start_matches('"').to_lowercase(),
            kind: String::new(),
            is_required: is_not_null && !has_value,
        }
    };
    (1..).zip(definitions).map(column).collect()
}

fn has_any(word: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
}

/// The words of each definition between the outer parentheses of `sql`, without comments and what
/// lies in further parentheses. A quoted word begins with `"`, so that it is no keyword.
fn definitions(sql: &str) -> Vec<Vec<String>> {
    let mut definitions = vec![Vec::new()];
    let mut depth = 0_usize;
    let mut rest = sql;
    while let Some(first) = rest.chars().next() {
        let is_in_word = |it: char| it.is_alphanumeric() || "_$".contains(it);
        let after = &rest[first.len_utf8()..];
        let mut word = None;
        rest = match first {
            '-' if after.starts_with('-') => after.split_once('\n').unwrap_or_default().1,
            '/' if after.starts_with('*') => after.split_once("*/").unwrap_or_default().1,
            '"' | '\'' | '`' | '[' => {
                let end = if first == '[' { ']' } else { first };
                let (quoted, after) = after.split_once(end).unwrap_or_default();
                word = Some(format!("\"{quoted}"));
                after
            }
            _ if is_in_word(first) => {
                let (bare, after) =
                    rest.split_at(rest.find(|it| !is_in_word(it)).unwrap_or(rest.len()));
                word = Some(bare.to_owned());
                after
            }
            _ => after,
        };
        match first {
            '(' => depth += 1,
            ')' if depth <= 1 => break,
            ')' => depth -= 1,
            ',' if depth == 1 => definitions.push(Vec::new()),
            _ if depth == 1 => {
                definitions.last_mut().into_iter().for_each(|it| it.extend(word.take()))
            }
            _ => {}
        }
    }
    definitions
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(before: &str, after: &str) -> Vec<String> {
        let columns = |sql| sqlite_columns("db", "orders", &format!("CREATE TABLE orders ({sql})"));
        let changes = breaking_changes(&columns(before), &columns(after));
        changes.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn columns_that_an_old_insert_may_leave_out_break_nothing() {
        for added in ["note text", "n int NOT NULL DEFAULT 0", "t int not null as (id * 2)"] {
            assert_eq!(changes("id int", &format!("id int, {added}")), [""; 0], "{added}");
        }
    }

    #[test]
    fn dropped_renamed_and_required_columns_are_named() {
        assert_eq!(changes("id, note", "id"), ["drops orders.note"]);
        assert_eq!(changes("id, note", "id, [remark]"), ["renames orders.note to remark"]);
        let required = ["requires a value for orders.tax, which has no default"];
        assert_eq!(changes("id", "id, \"tax\" decimal(8, 2) NOT NULL"), required);
        assert_eq!(changes("id, tax", "id, tax NOT NULL"), required);
    }

    #[test]
    fn comments_constraints_and_quoted_keywords_are_told_from_columns() {
        let sql = "CREATE TABLE \"a(\" ( -- first, one\n \"check\" text DEFAULT 'x,)' /* b, */, \
                   c CHECK (c IS NOT NULL), CONSTRAINT u UNIQUE (c), FOREIGN KEY (c) REFERENCES d (e))";
        let columns = sqlite_columns("db", "a", sql);
        assert_eq!(Vec::from_iter(columns.iter().map(|it| it.name.as_str())), ["check", "c"]);
        assert!(columns.iter().all(|it| !it.is_required));
    }

    #[test]
    fn only_longer_text_keeps_its_type() {
        assert!(takes_the_same_values("character varying(20)", "character varying(30)"));
        assert!(takes_the_same_values("character varying(20)", "text"));
        assert!(!takes_the_same_values("text", "character varying(30)"));
        assert!(!takes_the_same_values("integer", "text"));
    }
}
