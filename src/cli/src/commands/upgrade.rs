//! `swell upgrade`: replaces this program with the one in a signed bundle, and keeps the previous
//! program beside it. The command restarts nothing, because servers and gateways must restart one
//! at a time and only the operator knows the order.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use semver::{BuildMetadata, Version};
use serde_json::json;
use tokio::process::Command;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
};
use swell_security::bundle::{BundleError, SignedFiles};

const PROGRAM_IN_BUNDLE: &str = "bin/swell";
/// Maximum number of bytes copied from the bundle's program. After verification, the file could be
/// swapped for a device that never ends.
const PROGRAM_BYTES_MAX: u64 = 2 << 30;
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// Options of `swell upgrade`
#[derive(Debug, clap::Args)]
pub struct UpgradeArgs {
    /// Directory of an unpacked bundle
    #[arg(required_unless_present = "back")]
    pub bundle: Option<PathBuf>,
    /// Return to the program from before the last upgrade
    #[arg(long, conflicts_with = "bundle")]
    pub back: bool,
    /// Public key that must have signed the bundle
    #[arg(long, default_value = "/etc/swell/release.pub", value_name = "FILE")]
    pub public_key: PathBuf,
    /// Accept a bundle of an older version, despite its known defects
    #[arg(long)]
    pub allow_older: bool,
    /// Program to replace [default: this one]
    #[arg(long, value_name = "FILE")]
    pub program: Option<PathBuf>,
}

/// Runs `swell upgrade`. The replacement is atomic: the program's path always names a complete
/// program.
pub async fn run(context: &Context, args: UpgradeArgs) -> Result<Exit> {
    let named = args.program.clone().map_or_else(std::env::current_exe, Ok)?;
    let mut program = named.canonicalize().map_err(|error| file_error("find", &named, &error))?;
    // If the new program does not start, it cannot undo the upgrade. The user then runs
    // `swell.previous upgrade --back`.
    if program.extension().is_some_and(|extension| extension == "previous") {
        program.set_extension("");
    }

    let [next, previous] =
        ["next", "previous"].map(|extension| program.with_added_extension(extension));
    let failed = |error: io::Error| file_error("replace", &program, &error);
    let folder = File::open(program.with_file_name(".")).map_err(failed)?;
    folder
        .try_lock()
        .map_err(|_| Failure::new(Exit::Conflict, "upgrading", "another upgrade is running"))?;

    let from = version_of(&program).await.unwrap_or_else(|_| "unknown".to_owned());
    let (source, to) = if let Some(bundle) = &args.bundle {
        let signed = SignedFiles::verify(bundle, &args.public_key).map_err(untrusted)?;
        if signed.check(PROGRAM_IN_BUNDLE, &program).is_ok() {
            context.output.result(&json!({ "from": from, "to": from }), || {
                format!("swell {from} is installed already\n")
            })?;
            return Ok(Exit::Done);
        }
        let staged =
            stage(bundle, &signed, &next, (!args.allow_older).then_some(from.as_str())).await;
        let to = staged.inspect_err(|_| drop(fs::remove_file(&next)))?;
        // If the removal fails, creating the link below reports the error.
        fs::remove_file(&previous).ok();
        fs::hard_link(&program, &previous).map_err(failed)?;
        (&next, to)
    } else {
        let hint = "there is no upgrade to undo; install an earlier bundle with --allow-older";
        (&previous, version_of(&previous).await.map_err(|failure| failure.hint(hint))?)
    };

    fs::rename(source, &program).and_then(|()| folder.sync_all()).map_err(failed)?;
    context.output.result(&json!({ "from": from, "to": to }), || {
        format!("switched {} from {from} to {to}\n", program.display())
    })?;
    context.output.progress("stop all servers and start them together, then restart the other roles, one gateway at a time; instances keep running");
    Ok(Exit::Done)
}

/// Copies the bundle's program to `next` and returns its version. The copy is verified before it
/// runs, because other users may be able to write to the bundle.
async fn stage(
    bundle: &Path,
    signed: &SignedFiles,
    next: &Path,
    version_min: Option<&str>,
) -> Result<String> {
    let failed = |error: io::Error| {
        file_error("write", next, &error).hint("run it as root, with room on that disk")
    };
    fs::remove_file(next).ok();

    let mut copy =
        File::options().write(true).create_new(true).mode(0o600).open(next).map_err(failed)?;
    File::open(bundle.join(PROGRAM_IN_BUNDLE))
        .and_then(|file| io::copy(&mut io::Read::take(file, PROGRAM_BYTES_MAX), &mut copy))
        .map_err(failed)?;
    signed.check(PROGRAM_IN_BUNDLE, next).map_err(untrusted)?;
    copy.set_permissions(Permissions::from_mode(0o755))
        .and_then(|()| copy.sync_all())
        .map_err(failed)?;
    drop(copy);

    let version = version_of(next).await?;
    // A version that cannot be parsed counts as the oldest.
    let order = |version: &str| {
        Version::parse(version)
            .ok()
            .map(|version| Version { build: BuildMetadata::EMPTY, ..version })
    };
    match version_min.filter(|present| order(&version) < order(present)) {
        Some(present) => Err(Failure::usage(format!(
            "the bundle's version {version} is older than the installed {present}"
        ))
        .hint("add --allow-older if you mean it")),
        None => Ok(version),
    }
}

async fn version_of(program: &Path) -> Result<String> {
    let output = tokio::time::timeout(
        ANSWERS_WITHIN,
        Command::new(program).arg("--version").kill_on_drop(true).output(),
    )
    .await;
    let why = match output.unwrap_or_else(|late| Err(late.into())) {
        Ok(output) => match String::from_utf8_lossy(&output.stdout).trim().strip_prefix("swell ") {
            Some(version) if output.status.success() => return Ok(version.to_owned()),
            _ => format!("{} {}", output.status, String::from_utf8_lossy(&output.stderr).trim()),
        },
        Err(error) => error.to_string(),
    };

    let failure = Failure::new(
        Exit::Failed,
        "does_not_run",
        format!("{} does not run here: {why}", program.display()),
    );
    Err(failure.hint("nothing was changed; use the bundle for this processor and system"))
}

fn untrusted(error: BundleError) -> Failure {
    Failure::new(Exit::Failed, "untrusted_bundle", error.to_string())
        .hint("nothing was changed; name the directory of a freshly unpacked bundle, and its publisher's key with --public-key")
}
