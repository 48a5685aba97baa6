//! The data directory of one deployment on a simulated target, with the agent's memory of it. This
//! is a model of `agent::isolation::bound_data`.

use std::collections::BTreeSet;

use swell_wire::desired::DesiredData;

#[derive(Debug, Clone, Default)]
pub struct Directory {
    /// Whether the directory exists. A service fills it as soon as it starts.
    pub has_rows: bool,
    /// Stands for the content. It grows whenever an instance opens the directory.
    pub rows: u64,
    /// The rows that a transfer has staged beside the directory.
    pub staged: Option<u64>,
    /// The bindings under which the agent has opened the directory.
    used: BTreeSet<u64>,
    /// Whether the agent has opened the directory since the history last looked.
    pub was_opened: bool,
}

impl Directory {
    /// Opens the directory, and creates it if it may be new. Returns whether the service may start.
    pub(super) fn open(&mut self, binding: &DesiredData) -> bool {
        let is_first_use = binding.existing.is_empty() && !self.used.contains(&binding.binding);
        if !self.has_rows && !is_first_use {
            return false;
        }
        if self.has_rows && is_first_use && binding.starts_empty {
            return false;
        }

        self.was_opened = true;
        self.has_rows = true;
        self.rows += 1;
        self.used.insert(binding.binding);
        true
    }

    /// Puts the staged rows in place. Returns whether there are any. Safe to repeat.
    pub fn install(&mut self) -> bool {
        let Some(rows) = self.staged else { return false };
        self.rows = rows;
        self.has_rows = true;
        true
    }

    pub(super) fn is_unused(&self) -> bool {
        self.used.is_empty()
    }

    /// The directory on a new machine, to which a person has copied it.
    pub fn copied(&self) -> Self {
        Self { has_rows: self.has_rows, rows: self.rows, ..Self::default() }
    }
}
