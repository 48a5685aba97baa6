//! The forms that the sentence of a remedy can take.

/// The sentence of a remedy, and the parts of it that can be typed.
pub(super) struct Words {
    pub text: String,
    pub command: Option<String>,
    pub options: Option<String>,
}

/// A sentence without anything to type.
pub(super) fn say(text: impl Into<String>) -> Words {
    Words { text: text.into(), command: None, options: None }
}

/// "`purpose` with `swell ARGUMENTS`".
pub(super) fn run(purpose: &str, arguments: impl AsRef<str>) -> Words {
    let command = format!("swell {}", arguments.as_ref());
    Words { text: format!("{purpose} with `{command}`"), command: Some(command), options: None }
}

/// "`swell ARGUMENTS` `shows`".
pub(super) fn read(arguments: impl AsRef<str>, shows: &str) -> Words {
    let command = format!("swell {}", arguments.as_ref());
    Words { text: format!("`{command}` {shows}"), command: Some(command), options: None }
}

/// "`purpose` with `options`", for options of the refused command.
pub(super) fn add(purpose: &str, options: &str) -> Words {
    Words {
        text: format!("{purpose} with `{options}`"),
        command: None,
        options: Some(options.into()),
    }
}

impl Words {
    /// Appends `rest` to the sentence.
    pub(super) fn and(mut self, rest: &str) -> Self {
        self.text.push_str(rest);
        self
    }
}
