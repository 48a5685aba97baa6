//! Artifacts as bytes: deterministic archives, manifests, the content store, serving by range.
//! Knows nothing of Raft, actors or permissions.
//!
//! A build's `$OUT` goes through [`pack::pack`] into a [`store::ContentStore`], is described by a
//! [`manifest::Manifest`], leaves through [`serve::serve_content`], and is unpacked on a target's
//! disk by [`unpack::unpack`].

pub mod blocking_read;
pub mod cache;
pub mod hash;
pub mod image;
pub mod lanes;
pub mod log;
pub mod manifest;
pub mod pack;
pub mod pieces;
pub mod segments;
pub mod serve;
pub mod store;
mod tree;
pub mod unpack;

#[cfg(test)]
mod testing;
