//! `swell man`: writes the man pages, for those who package the program.

use std::{fs, path::PathBuf};

use crate::failure::{Exit, Result, file_error};

/// `swell man DIR`
#[derive(Debug, clap::Args)]
pub struct ManArgs {
    /// Directory to write the pages into
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
}

/// Writes one page for `command`, and one for each visible command below it.
pub fn run(args: &ManArgs, command: clap::Command) -> Result<Exit> {
    fs::create_dir_all(&args.folder)
        .and_then(|()| clap_mangen::generate_to(command, &args.folder))
        .map_err(|error| file_error("write man pages into", &args.folder, &error))?;
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn visible_commands_have_a_page_with_their_flags() {
        let root = tempfile::tempdir().unwrap();
        let args = ManArgs { folder: root.path().join("man1") };
        run(&args, Cli::command()).unwrap();

        let page = |name: &str| fs::read_to_string(args.folder.join(name));
        assert!(page("swell.1").unwrap().contains(r"swell\-rollback(1)"));
        assert!(page("swell-env-protect.1").unwrap().contains(r"\-\-approver"));
        assert!(page("swell-man.1").is_err());
    }
}
