//! `cargo xtask install`: builds the same program as the demo, and copies it to a directory of
//! programs. It sets up no package and no service.

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf, absolute},
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    Usage, product, setup,
    steps::{self, Steps},
};

/// Installs `swell` into the directory `to`, by default the one into which cargo installs programs.
pub fn run(to: Option<&str>) -> Result<()> {
    let directory = to.map(PathBuf::from).or_else(steps::cargo_bin_dir);
    let directory = directory
        .ok_or_else(|| Usage("HOME is not set: choose a directory with --to DIR".to_owned()))?;
    let directory = absolute(&directory)
        .with_context(|| format!("failed to resolve `{}`", directory.display()))?;
    let mut steps = Steps::default();
    steps.step("set-up", || setup::run(setup::Purpose::Build))?;
    steps.step("build", || product::build_for_users().map(drop))?;

    let installed = install(&product::program()?, &directory)?;
    println!("\nInstalled {}", installed.display());
    println!(
        "This build is not optimized. For production, make a package with `cargo xtask dist`."
    );
    if !env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|entry| entry == directory) {
        println!("{} is not on your PATH. Add it to run `swell` by name.", directory.display());
    }
    Ok(())
}

/// Replaces `swell` in `directory` by a rename, so that a running `swell` keeps its file and nobody
/// starts a partial copy.
fn install(program: &Path, directory: &Path) -> Result<PathBuf> {
    let installed = directory.join("swell");
    let partial = directory.join(format!(".swell-{}.partial", std::process::id()));
    let replace = || -> Result<()> {
        fs::create_dir_all(directory)?;
        fs::copy(program, &partial)?;
        // The build for tests writes to the same path as the build for users.
        ensure!(
            !product::has_planted_bugs(&partial)?,
            "a build for tests replaced the program meanwhile; try again"
        );
        File::open(&partial)?.sync_all()?;
        Ok(fs::rename(&partial, &installed)?)
    };

    if let Err(error) = replace() {
        fs::remove_file(&partial).ok();
        return Err(error.context(format!("failed to install {}", installed.display())));
    }
    Ok(installed)
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File, Permissions},
        io::read_to_string,
        os::unix::fs::PermissionsExt as _,
    };

    use super::install;
    use crate::{product::PLANTED_BUGS_MARKER, steps};

    #[test]
    fn program_is_replaced_as_a_whole_or_not_at_all() {
        let folder = std::env::temp_dir().join(format!("xtask-install-{}", std::process::id()));
        steps::empty_folder(&folder).unwrap();
        let program = folder.join("built");
        let bin = folder.join("bin");
        let install_text = |text: &str| {
            fs::write(&program, text).unwrap();
            fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
            install(&program, &bin)
        };
        let running = File::open(install_text("first").unwrap()).unwrap();
        let installed = install_text("second").unwrap();
        assert!(install_text(PLANTED_BUGS_MARKER).is_err());

        assert_eq!(read_to_string(running).unwrap(), "first");
        assert_eq!(fs::read_to_string(&installed).unwrap(), "second");
        assert_eq!(fs::metadata(&installed).unwrap().permissions().mode() & 0o777, 0o755);
        assert_eq!(fs::read_dir(&bin).unwrap().count(), 1);
        fs::remove_dir_all(&folder).unwrap();
    }
}
