//! Turns the directories of a volume into a tar file, and back. The tar file has each directory
//! under the [`name_of`] its entry in `data`.
//!
//! It keeps directories, files and links, with their permissions and their times of modification in
//! seconds. It does not keep sockets, FIFOs, devices, extended attributes, or the bits that let a
//! program run as its owner.
//!
//! - `names`: the names of the directories, and the owners of files
//! - `pack`: reads directories that a hostile service may be changing
//! - `archive`: writes the entries of a tar file
//! - `check`: reads the entries of a hostile tar file
//! - `unpack`: writes them to disk

mod archive;
mod check;
mod names;
mod pack;
mod unpack;

pub use self::{
    check::check,
    names::{Owners, name_of},
    pack::{Options, Packer},
    unpack::unpack,
};
