//! The storage of artifacts: deterministic archives, manifests, the content store, and serving by
//! range. This crate does not deal with Raft, actors or permissions.
//!
//! [`pack::pack`] packs a build's `$OUT` into an archive. A [`store::ContentStore`] keeps the
//! archive, and a [`manifest::Manifest`] describes it. [`serve::serve_content`] sends it to a
//! target, where [`unpack::unpack`] unpacks it to disk. A target that has an earlier archive
//! rebuilds the new one from a [`patch`].

pub mod blocking_read;
pub mod cache;
pub mod hash;
pub mod image;
pub mod lanes;
pub mod log;
pub mod manifest;
pub mod pack;
pub mod patch;
pub mod pieces;
pub mod segments;
pub mod serve;
pub mod store;
pub mod tree;
pub mod unpack;

#[cfg(test)]
mod testing;
