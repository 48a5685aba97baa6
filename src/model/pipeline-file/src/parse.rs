//! Parses a whole file: reads its sections, and then checks them against each other.

use toml::de::DeTable;

use crate::{
    Diagnostic, FILE_BYTES_MAX, PipelineFile, check,
    read::{DIAGNOSTICS_MAX, Marks, Place, Reader, Section, Source},
};

impl PipelineFile {
    /// Parses a file.
    ///
    /// # Errors
    /// Up to 100 problems, in line order. If the text is not valid TOML, only the syntax errors.
    pub fn parse(text: &str) -> Result<Self, Vec<Diagnostic>> {
        if text.len() > FILE_BYTES_MAX {
            let message =
                format!("the file has {} bytes, but the limit is {FILE_BYTES_MAX}", text.len());
            return Err(vec![Marks::default().diagnostic("", "too_large", message, None)]);
        }

        let (table, errors) = DeTable::parse_recoverable(text);
        if !errors.is_empty() {
            let source = Source::new(text);
            return Err(errors
                .iter()
                .take(DIAGNOSTICS_MAX)
                .map(|error| syntax_error(&source, error))
                .collect());
        }

        let reader = Reader::new(text);
        let mut file = Self::read(&Section::root(&reader, table.get_ref()));
        let (mut found, marks) = reader.into_parts();
        file.marks = marks;
        check::check(&file, &mut found);
        if found.is_empty() {
            return Ok(file);
        }
        found.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
        Err(found)
    }

    /// Parses a file, and checks the schedules of its tasks against a calendar. `mistake` gets the
    /// expression and the time zone, and returns the wrong key with a message.
    ///
    /// # Errors
    /// As for [`Self::parse`].
    pub fn parse_with_calendar(
        text: &str,
        mistake: impl Fn(&str, &str) -> Option<(&'static str, String)>,
    ) -> Result<Self, Vec<Diagnostic>> {
        let file = Self::parse(text)?;
        let mut found = Vec::new();
        for (name, task) in &file.task {
            let Some(cron) = &task.cron else { continue };
            if let Some((key, message)) = mistake(cron, task.time_zone.as_deref().unwrap_or("UTC"))
            {
                let path = format!("task.{name}.{key}");
                found.push(file.marks.diagnostic(&path, "bad_value", message, None));
            }
        }
        if found.is_empty() { Ok(file) } else { Err(found) }
    }
}

fn syntax_error(source: &Source<'_>, error: &toml::de::Error) -> Diagnostic {
    let Place { line, column, end_column } = source.place(error.span().unwrap_or(0..0));
    let message =
        format!("this is not TOML: {}", error.message().lines().collect::<Vec<_>>().join(", "));
    Diagnostic {
        line,
        column,
        end_column,
        path: String::new(),
        message,
        help: None,
        code: "syntax",
    }
}
