//! How a command ends: the exit codes that all commands share, and failures that say what failed,
//! why, and what to do next.

use std::{fmt, io, process::ExitCode};

use serde_json::{Value, json};

use swell_client::{ClientError, ErrorKind};

/// The exit codes, shared by all commands. The comment on each variant becomes its description in
/// docs/reference/commands.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded.
    Done = 0,
    /// The command, or the work that it followed, failed.
    Failed = 1,
    /// The command line, the configuration or a name in it is wrong.
    Usage = 2,
    /// The rollout failed and was rolled back.
    RolledBack = 3,
    /// The rollback failed, and a person must intervene.
    RollbackFailed = 4,
    /// The rollout is waiting for approval, or for a person to accept the plan of its rehearsal.
    /// It then continues automatically.
    AwaitsApproval = 5,
    /// The command stopped waiting; the work continues.
    TimedOut = 6,
    /// A lock or the current state forbids the change; the message says which.
    Conflict = 7,
    /// The token is missing or does not allow the request, or the server is not trusted.
    NotAllowed = 8,
    /// The cluster has no leader, or no server answers.
    Unreachable = 9,
    /// `swell plan` found changes.
    Changes = 10,
}

impl Exit {
    /// The number that the process exits with.
    pub fn code(self) -> u8 {
        self as u8
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.code())
    }
}

/// The result of a command or of a part of it.
pub type Result<T, E = Failure> = std::result::Result<T, E>;

/// Why a command failed: what failed, a stable code, and a hint.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure(Box<Inner>);

#[derive(Debug, Clone, PartialEq)]
struct Inner {
    exit: Exit,
    code: String,
    detail: String,
    hint: Option<String>,
    /// The problem (RFC 9457) that the server answered with.
    problem: Option<Value>,
    /// Whether the server is at fault, rather than the request.
    is_server_fault: bool,
}

impl Failure {
    /// A failure with a stable code for programs and a sentence for people.
    pub fn new(exit: Exit, code: &str, detail: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            exit,
            code: code.to_owned(),
            detail: detail.into(),
            hint: None,
            problem: None,
            is_server_fault: false,
        }))
    }

    /// A wrong command line or configuration.
    pub fn usage(detail: impl Into<String>) -> Self {
        Self::new(Exit::Usage, "usage", detail)
    }

    /// Adds what to do next.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    /// Adds a clause to the sentence that says what failed.
    pub fn and_detail(mut self, clause: &str) -> Self {
        self.0.detail = format!("{}; {clause}", self.0.detail);
        self
    }

    /// Whether the same read may succeed later.
    pub fn is_transient(&self) -> bool {
        self.0.exit == Exit::Unreachable || self.0.is_server_fault
    }

    /// Marks this as a failure of the wait only. The message then says that the change, described
    /// by the clause `made`, has taken effect.
    pub fn after_change(mut self, made: &str) -> Self {
        self.0.detail =
            format!("{made}, but the command could not wait for the result: {}", self.0.detail);
        self
    }

    /// Adds a field to the object that `--json` prints.
    pub fn with_field(mut self, name: &str, value: Value) -> Self {
        if let Value::Object(fields) = self.0.problem.get_or_insert_with(|| json!({})) {
            fields.insert(name.to_owned(), value);
        }
        self
    }

    /// The exit code of the process.
    pub fn exit(&self) -> Exit {
        self.0.exit
    }

    /// The stable code, for programs.
    pub fn code(&self) -> &str {
        &self.0.code
    }

    /// The sentence that says what failed and why.
    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// What to do next, if anything is known to help.
    pub fn hint_text(&self) -> Option<&str> {
        self.0.hint.as_deref().filter(|hint| !hint.is_empty())
    }

    /// The values that the server offers for a missing or ambiguous argument.
    pub fn choices(&self) -> Vec<String> {
        let choices = self
            .0
            .problem
            .as_ref()
            .and_then(|problem| problem.get("choices"))
            .and_then(Value::as_array);
        choices
            .into_iter()
            .flatten()
            .filter_map(|choice| choice.as_str().map(str::to_owned))
            .collect()
    }

    /// A text field of the server's problem.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.problem.as_ref()?.get(name)?.as_str()
    }

    /// Whether the reader of standard output has closed it, as in `swell … | head`. No message is
    /// printed in that case.
    pub fn is_closed_output(&self) -> bool {
        self.0.code == CLOSED_OUTPUT
    }

    /// The object that `--json` prints: `{"error": {"code", "detail", "hint", "exit", …}}`.
    pub fn to_json(&self) -> Value {
        let mut error = match &self.0.problem {
            Some(Value::Object(fields)) => fields.clone(),
            _ => serde_json::Map::new(),
        };
        error.insert("code".to_owned(), json!(self.0.code));
        error.insert("detail".to_owned(), json!(self.0.detail));
        error.insert("hint".to_owned(), json!(self.0.hint));
        error.insert("exit".to_owned(), json!(self.exit().code()));
        json!({ "error": error })
    }
}

const CLOSED_OUTPUT: &str = "closed_output";

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error[{}]: {}", self.0.code, self.0.detail)?;
        if let Some(holder) = self.field("holder") {
            write!(f, "\n  held by: {holder}")?;
        }
        match self.hint_text() {
            Some(hint) => write!(f, "\n  hint: {hint}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Failure {}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let ClientError { kind, code, detail, hint, problem, is_server_fault } = error;
        let exit = match kind {
            ErrorKind::Invalid => Exit::Usage,
            ErrorKind::Conflict => Exit::Conflict,
            ErrorKind::NotAllowed => Exit::NotAllowed,
            ErrorKind::Unreachable => Exit::Unreachable,
            ErrorKind::Failed => Exit::Failed,
        };
        let problem = problem.map(|problem| *problem);
        Self(Box::new(Inner { exit, code, detail, hint, problem, is_server_fault }))
    }
}

/// Converts errors of standard input and output. For files, use [`file_error`], which names the
/// path.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        let code = if error.kind() == io::ErrorKind::BrokenPipe { CLOSED_OUTPUT } else { "io" };
        Self::new(Exit::Failed, code, error.to_string())
    }
}

/// The failure for a file that could not be read or written. `action` is the verb for the message,
/// such as "read".
pub fn file_error(action: &str, path: &std::path::Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Usage, "file", format!("failed to {action} `{}`: {error}", path.display()))
}

/// The failure of a command that waits for `subject`, and cannot tell whether `state` is a success.
pub fn unknown_state(subject: &str, state: &str) -> Failure {
    let detail =
        format!("{subject} is `{state}`, a state that this version of swell does not know");
    Failure::new(Exit::Failed, "not_understood", detail)
        .hint("install the server's version of swell, which `swell cluster status` shows")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_display_shows_code_holder_and_hint() {
        let failure = Failure::new(Exit::Conflict, "held", "production is held")
            .hint("swell abort r7")
            .with_field("holder", json!("rollout/r7"))
            .with_field("choices", json!(["a", "b"]));
        insta::assert_snapshot!(failure, @r"
        error[held]: production is held
          held by: rollout/r7
          hint: swell abort r7
        ");
        assert_eq!(failure.choices(), ["a", "b"]);

        let json = failure.to_json();
        assert_eq!(
            (&json["error"]["exit"], &json["error"]["holder"]),
            (&json!(7), &json!("rollout/r7"))
        );
    }

    #[test]
    fn error_of_the_client_maps_to_exit_code_by_kind() {
        let cases = [
            (ErrorKind::Invalid, Exit::Usage),
            (ErrorKind::Conflict, Exit::Conflict),
            (ErrorKind::NotAllowed, Exit::NotAllowed),
            (ErrorKind::Unreachable, Exit::Unreachable),
            (ErrorKind::Failed, Exit::Failed),
        ];
        for (kind, exit) in cases {
            let error = ClientError {
                kind,
                code: String::new(),
                detail: String::new(),
                hint: None,
                problem: None,
                is_server_fault: false,
            };
            assert_eq!(Failure::from(error).exit(), exit);
        }
    }
}
