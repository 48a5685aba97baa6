//! Reads what a push says before its pack (gitprotocol-pack(5)), to learn whether the pusher wants
//! to follow the build. Git reads the same bytes, and it alone judges whether they are valid.
//!
//! Git asks for the capability `quiet` unless it shows progress, which it does on a terminal.
//! Libraries such as JGit and libgit2 never ask for it, so their pushes are not followed. The push
//! options `follow` and `detach` override both.

/// Length of the header of a packet line: four hexadecimal digits, which count themselves.
pub(crate) const HEADER_BYTES: usize = 4;
/// Maximum length of an unknown option in a message, in characters.
const OPTION_CHARS_MAX: usize = 60;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Section {
    #[default]
    Commands,
    Options,
    Pack,
}

/// The beginning of a push, as far as it has arrived. It keeps at most one packet line.
#[derive(Debug, Default)]
pub(crate) struct Preamble {
    section: Section,
    packet: Vec<u8>,
    has_side_band: bool,
    has_options: bool,
    wants_to_follow: bool,
    unknown_option: Option<String>,
}

impl Preamble {
    /// Takes the next bytes of the request.
    pub fn read(&mut self, mut bytes: &[u8]) {
        while self.section != Section::Pack {
            let Some(length) = self.packet_length() else {
                self.section = Section::Pack;
                return;
            };
            if self.packet.len() >= length {
                self.end_packet();
                continue;
            }
            if bytes.is_empty() {
                return;
            }
            let (taken, rest) = bytes.split_at(bytes.len().min(length - self.packet.len()));
            self.packet.extend_from_slice(taken);
            bytes = rest;
        }
    }

    /// The length of the current packet, or of its header until that is complete. None if the
    /// header is malformed.
    fn packet_length(&self) -> Option<usize> {
        let Some(header) = self.packet.get(..HEADER_BYTES) else { return Some(HEADER_BYTES) };
        usize::from_str_radix(std::str::from_utf8(header).ok()?, 16).ok()
    }

    fn end_packet(&mut self) {
        let packet = std::mem::take(&mut self.packet);
        let line = String::from_utf8_lossy(&packet[HEADER_BYTES..]);
        match (self.section, packet == b"0000") {
            (Section::Commands, true) if self.has_options => self.section = Section::Options,
            (_, true) => self.section = Section::Pack,
            (Section::Commands, false) => self.read_capabilities(&line),
            (_, false) => self.read_option(line.trim_end_matches('\n')),
        }
    }

    /// The capabilities follow a zero byte in the first command.
    fn read_capabilities(&mut self, line: &str) {
        let Some((_, capabilities)) = line.split_once('\0') else { return };
        let has = |name: &str| capabilities.split_whitespace().any(|word| word == name);
        self.has_side_band = has("side-band-64k");
        self.has_options = has("push-options");
        let is_git = capabilities
            .split_once("agent=git/")
            .is_some_and(|(_, version)| version.starts_with(|c: char| c.is_ascii_digit()));
        self.wants_to_follow = is_git && !has("quiet");
    }

    fn read_option(&mut self, option: &str) {
        match option {
            "follow" => self.wants_to_follow = true,
            "detach" => self.wants_to_follow = false,
            _ => self.unknown_option = Some(option.chars().take(OPTION_CHARS_MAX).collect()),
        }
    }

    /// Whether the pusher wants to follow the push, and can be sent messages. An error says why the
    /// push must be refused: its sender may rely on an option such as `ci.skip`.
    pub fn is_followed(&self) -> Result<bool, String> {
        match &self.unknown_option {
            Some(option) => Err(format!(
                "the push option {option:?} is unknown; there are `follow` and `detach`"
            )),
            None => Ok(self.wants_to_follow && self.has_side_band),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Reads a push in pieces of every size, which must not matter.
    fn is_followed(capabilities: &str, options: &[&str]) -> Result<bool, String> {
        let packet = |line: &str| format!("{:04x}{line}", line.len() + HEADER_BYTES);
        let mut push = packet("shallow 1111");
        push += &packet(&format!("0000 1111 refs/heads/main\0 report-status {capabilities}"));
        push += &packet("0000 1111 refs/heads/quiet");
        push += "0000";
        if !options.is_empty() {
            push.extend(options.iter().map(|option| packet(option)));
            push += "0000";
        }
        push += "PACK000adetach";

        let answers = (1..=push.len()).map(|size| {
            let mut preamble = Preamble::default();
            push.as_bytes().chunks(size).for_each(|chunk| preamble.read(chunk));
            preamble.is_followed()
        });
        let mut answers: Vec<_> = answers.collect();
        answers.dedup();
        assert_eq!(answers.len(), 1, "{answers:?}");
        answers.remove(0)
    }

    #[test]
    fn push_is_followed_on_a_terminal_unless_an_option_says_otherwise() {
        assert_eq!(is_followed("side-band-64k agent=git/2.47.3", &[]), Ok(true));
        assert_eq!(is_followed("side-band-64k quiet agent=git/2.47.3", &[]), Ok(false));
        assert_eq!(is_followed("side-band-64k quiet push-options", &["follow"]), Ok(true));
        assert_eq!(is_followed("side-band-64k push-options", &["follow", "detach"]), Ok(false));
        assert_eq!(is_followed("push-options", &["follow"]), Ok(false));
    }

    #[test]
    fn push_of_a_library_is_not_held() {
        for agent in ["", "agent=JGit/7.1", "agent=git/isomorphic-git@1.27"] {
            assert_eq!(is_followed(&format!("side-band-64k {agent}"), &[]), Ok(false), "{agent}");
        }
    }

    #[test]
    fn unknown_option_refuses_the_push() {
        let refusal = is_followed("side-band-64k push-options", &["ci.skip\u{1b}[2J", "follow"]);
        assert!(refusal.unwrap_err().contains(r#""ci.skip\u{1b}[2J" is unknown"#));
    }

    #[test]
    fn malformed_beginning_is_left_to_git() {
        for bytes in [&b"\x1f\x8b\x08\x00 compressed"[..], b"0001000200030004", b"ffff", b"+001"] {
            let mut preamble = Preamble::default();
            preamble.read(bytes);
            assert_eq!(preamble.is_followed(), Ok(false));
        }
    }
}
