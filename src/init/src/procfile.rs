//! Reads a Procfile, and converts command lines that may contain secrets.

use crate::{
    draft::{Draft, Service},
    project::Project,
    secrets::{double_quoted, replace_markers, secrets_in, variable_for},
    text::{command_from, literal, regex, shell},
};

/// Maximum number of processes that are read.
pub const PROCESSES_MAX: usize = 32;

/// The names and command lines in the project's Procfile.
pub fn processes(project: &Project<'_>) -> Vec<(String, String)> {
    let text = project.read("Procfile");
    let line = regex(r"^([A-Za-z0-9_-]+):[ \t]*(\S.*)$");
    let entries = line.captures_iter(&text).map(|it| (it[1].to_owned(), it[2].trim().to_owned()));
    entries.take(PROCESSES_MAX).collect()
}

/// Converts a line for a shell. `service` gets a variable for each secret in it.
pub fn command_of_line(draft: &mut Draft, service: &mut Service, line: &str) -> Vec<String> {
    let concealed = draft.secrets.conceal(&service.name, line);
    provide_secrets(service, &concealed);
    command_from(&replace_markers(&concealed, |name| format!("${{{}}}", variable_for(name))))
}

/// Converts a program and its arguments. With secrets among them, a shell fills those in.
pub fn command_of_words(draft: &mut Draft, service: &mut Service, words: &[String]) -> Vec<String> {
    if let [program, option, script] = words
        && program.ends_with("sh")
        && option.starts_with('-')
    {
        let concealed = draft.secrets.conceal(&service.name, script);
        provide_secrets(service, &concealed);
        let script = replace_markers(&concealed, |name| format!("${{{}}}", variable_for(name)));
        return vec![literal(program), literal(option), literal(&script)];
    }

    let mut concealed: Vec<String> = Vec::new();
    for word in words {
        // Only its option shows that a word is a password.
        let option = concealed.last().filter(|it| it.starts_with("--") && !it.contains('='));
        let prefix = option.map(|option| format!("{option} ")).unwrap_or_default();
        let both = draft.secrets.conceal(&service.name, &format!("{prefix}{word}"));
        concealed.push(both.strip_prefix(&prefix).unwrap_or(&both).to_owned());
    }
    if secrets_in(&concealed.concat()).is_empty() {
        return words.iter().map(|word| literal(word)).collect();
    }
    provide_secrets(service, &concealed.concat());
    let quoted: Vec<String> = concealed.iter().map(|word| double_quoted(word)).collect();
    shell(&format!("exec {}", quoted.join(" ")))
}

fn provide_secrets(service: &mut Service, concealed: &str) {
    for secret in secrets_in(concealed) {
        service.set_secret(&variable_for(&secret), secret);
    }
}
