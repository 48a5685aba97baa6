//! The data of services: its snapshots, and the work that takes, restores and moves them.

mod action;
mod destination;
mod fingerprint;
mod job;
mod names;
mod rejection;
mod snapshot;
mod transfer;
mod volume;

pub use self::{
    action::{DataAction, RestoreRequest},
    destination::{
        BucketAccess, CopyProgress, Destination, DestinationAction, DestinationSettings,
    },
    fingerprint::{Comparison, Fingerprint},
    job::{Failure, FailureKind, Job, JobReport, Source, Work},
    names::{Home, TransferHold, VolumeId, VolumeKey, VolumeName},
    rejection::DataRejection,
    snapshot::{Cause, Mark, Method, Moment, Snapshot, Until, Wal},
    transfer::{Purpose, Stage, Transfer},
    volume::{Basis, Guard, GuardState, Volume},
};
