//! The mark on a data folder while a restore or recovery changes it: a crash leaves it, and no
//! server starts there until the command was repeated.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use swell_system::files::{Survives, replace};

/// Work that takes many steps.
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

    /// Whether this work began in `data` and did not end.
    pub fn is_marked(self, data: &Path) -> bool {
        self.path(data).exists()
    }

    /// Notes durably that the work begins.
    pub fn begin(self, data: &Path) -> Result<()> {
        replace(&self.path(data), b"", Survives::PowerCuts)
            .with_context(|| format!("failed to write in {}", data.display()))
    }

    /// Notes durably that the work has ended, once all that it wrote is on disk.
    pub fn finish(self, data: &Path) -> Result<()> {
        let sync = || File::open(data)?.sync_all();
        let removed = sync().and_then(|()| fs::remove_file(self.path(data))).and_then(|()| sync());
        removed.with_context(|| format!("failed to write in {}", data.display()))
    }

    /// Refuses a folder with this mark.
    pub fn check(self, data: &Path) -> Result<()> {
        ensure!(
            !self.is_marked(data),
            "`swell {}` has not finished on {}; run it again",
            self.command(),
            data.display()
        );
        Ok(())
    }

    /// Refuses a folder with any mark.
    pub fn check_none(data: &Path) -> Result<()> {
        Self::Restore.check(data).and_then(|()| Self::Recovery.check(data))
    }
}
