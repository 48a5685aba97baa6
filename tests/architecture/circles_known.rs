//! The circles of imports that remain. The goal is to have none, so the list may only shrink.

/// Top-level modules of one crate, each of which imports all others, directly or indirectly.
pub struct Circle {
    pub crate_name: &'static str,
    /// In any order. `crate` means the items that `lib.rs` or `main.rs` defines.
    pub modules: &'static [&'static str],
    /// Why the modules cannot be untangled.
    pub reason: &'static str,
}

pub const KNOWN: &[Circle] = &[];
