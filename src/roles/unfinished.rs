//! The marker that a data directory has while a restore or recovery changes it. A crash leaves the
//! marker in place, and no server starts in that directory until the command has been repeated.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use swell_system::files::{Survives, replace};

/// A multi-step operation that must not be left half done.
#[derive(Debug, Clone, Copy)]
pub enum Unfinished {
    Restore,
    Recovery,
}

impl Unfinished {
    fn command(self) -> &'static str {
        match self {
            Self::Restore => "backup restore",
            Self::Recovery => "cluster recover",
        }
    }

    fn path(self, data: &Path) -> PathBuf {
        data.join(format!("unfinished-{}", self.command().replace(' ', "-")))
    }

    /// Whether this operation started in `data` and did not finish.
    pub fn is_marked(self, data: &Path) -> bool {
        self.path(data).exists()
    }

    /// Durably records that the operation has started.
    pub fn begin(self, data: &Path) -> Result<()> {
        replace(&self.path(data), b"", Survives::PowerCuts)
            .with_context(|| format!("failed to write in {}", data.display()))
    }

    /// Durably records that the operation has finished, after everything that it wrote is on disk.
    pub fn finish(self, data: &Path) -> Result<()> {
        let sync = || File::open(data)?.sync_all();
        let removed = sync().and_then(|()| fs::remove_file(self.path(data))).and_then(|()| sync());
        removed.with_context(|| format!("failed to write in {}", data.display()))
    }

    /// Fails if `data` has this operation's marker.
    pub fn check(self, data: &Path) -> Result<()> {
        ensure!(
            !self.is_marked(data),
            "`swell {}` has not finished on {}; run it again",
            self.command(),
            data.display()
        );
        Ok(())
    }

    /// Fails if `data` has the marker of any operation.
    pub fn check_none(data: &Path) -> Result<()> {
        Self::Restore.check(data).and_then(|()| Self::Recovery.check(data))
    }
}
