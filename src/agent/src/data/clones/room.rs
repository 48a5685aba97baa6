//! The memory and the disk that a clone may take. It gives way long before a real service would
//! notice it. Blocking.

use std::path::Path;

use crate::{context::Context, data::seal::Seal};
use swell_records::clone::Obstacle;
use swell_sandbox::cgroup::{Cgroup, Limits};
use swell_system::{
    disk_space,
    memory::{available_bytes, memory_bytes},
};

/// The least memory with which a service is worth starting.
const MEMORY_OF_SERVICE_MIN: u64 = 64 << 20;
/// A clone ends when less than this part of the machine's memory is free.
const MEMORY_RESERVE_SHARE: u64 = 20;
/// A clone ends when a disk has less than this beside its own reserve.
const DISK_RESERVE: u64 = 256 << 20;

/// The memory for a new clone with this number of `services`.
pub(super) fn memory_for(context: &Context, services: usize) -> Result<u64, Obstacle> {
    let allowed = context.host.confinement.policy.clone_memory_max.map_or(u64::MAX, |it| it.0);
    let bytes = (available_bytes().unwrap_or(0) / 2).min(allowed);
    if bytes < MEMORY_OF_SERVICE_MIN * services.max(1) as u64 {
        return Err(Obstacle::NoMemory(context.host.info.name.clone()));
    }
    Ok(bytes)
}

/// Fails unless `bytes` of data fit, together with a copy of them, which a migration may write.
pub(super) fn check_disk(context: &Context, bytes: u64) -> Result<(), Obstacle> {
    let needed = bytes.saturating_mul(2).saturating_add(DISK_RESERVE);
    let has_room = |path: &Path| {
        let space = path.ancestors().find_map(|path| disk_space::of(path).ok());
        space.is_some_and(|space| space.available >= needed)
    };
    if has_room(&context.layout().service_data) && has_room(&context.data_dir) {
        return Ok(());
    }
    Err(Obstacle::NoDisk(context.host.info.name.clone()))
}

/// Keeps the processes of the clone within its room, and fails if the machine needs that room.
pub(super) fn enforce(context: &Context, seal: &Seal) -> Result<(), Obstacle> {
    let no_memory = || Obstacle::NoMemory(context.host.info.name.clone());
    // The group comes and goes with its processes, so a failure only means that it has just gone.
    if let Some(group) = Cgroup::new(&seal.cgroup).ok().filter(Cgroup::exists) {
        group.give_way().ok();
        group.limit(&Limits { memory_bytes: Some(seal.memory_bytes), ..Limits::default() }).ok();
    }
    let reserve = memory_bytes().unwrap_or(0) / MEMORY_RESERVE_SHARE;
    if available_bytes().ok_or_else(no_memory)? < reserve {
        return Err(no_memory());
    }
    check_disk(context, 0)
}
