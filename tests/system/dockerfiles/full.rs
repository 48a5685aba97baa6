//! The slow tests of Dockerfile builds.

mod buildah;
mod defaults;
mod hostile;
mod interrupted;
mod operation;
mod releases;
mod rules;
