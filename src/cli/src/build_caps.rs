//! The flags with which a runner's operator limits the resources that a pipeline file can request.
//! The runner enforces the limits; this module only parses them.

use clap::{Args, value_parser};

use super::flag_values::cpus;
use swell_records::build::Resources;
use swell_values::units::{ByteSize, Millis};
use swell_wire::build::caps::{BuildCaps, BuildLimits};

/// Limits of each build on a runner.
#[derive(Debug, Clone, Args)]
pub struct BuildCapsArgs {
    /// Maximum number of CPUs for one build [default: the value of --cpu]
    #[arg(long, value_name = "N", value_parser = cpus)]
    build_cpu_max: Option<f64>,
    /// Maximum memory for one build, such as 8GiB [default: the value of --memory]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    build_memory_max: Option<ByteSize>,
    /// Maximum disk space for one build's checkout and $OUT
    #[arg(long, default_value = "50GiB", value_name = "SIZE", value_parser = size)]
    build_disk_max: ByteSize,
    /// Maximum number of files, directories and links in one build
    #[arg(long, default_value_t = 2_000_000, value_name = "N", value_parser = value_parser!(u64).range(1000..=1_000_000_000))]
    build_inodes_max: u64,
    /// Maximum number of processes and threads in one build
    #[arg(long, default_value_t = 4096, value_name = "N", value_parser = value_parser!(u64).range(16..=1_000_000))]
    build_pids_max: u64,
    /// Maximum time for all phases of one build together
    #[arg(long, default_value = "6h", value_name = "DURATION")]
    build_timeout_max: Millis,
    /// Maximum disk space for all unpacked images together
    #[arg(long, default_value = "20GiB", value_name = "SIZE", value_parser = size)]
    image_disk_max: ByteSize,
    /// Maximum disk space for the build caches that this runner keeps unpacked
    #[arg(long, default_value = "50GiB", value_name = "SIZE", value_parser = size)]
    cache_size: ByteSize,
}

impl BuildCapsArgs {
    /// The caps of a runner that offers `total` to all its builds together.
    pub fn within(&self, total: Resources) -> BuildCaps {
        let resources = Resources {
            cpu_millis: self.build_cpu_max.map_or(total.cpu_millis, |cpus| (cpus * 1000.0) as u32),
            memory: self.build_memory_max.unwrap_or(total.memory),
        };
        let each =
            BuildLimits { resources, disk: self.build_disk_max, timeout: self.build_timeout_max };
        BuildCaps {
            total,
            each,
            inodes: self.build_inodes_max,
            pids: self.build_pids_max,
            image_disk: self.image_disk_max,
            caches: self.cache_size,
        }
    }
}

/// Parses a size that is large enough for a build and not too large for a volume.
fn size(text: &str) -> Result<ByteSize, String> {
    let size = text.parse().ok().filter(|size: &ByteSize| (16 << 20..=8 << 40).contains(&size.0));
    size.ok_or_else(|| "write a size from 16MiB to 8TiB, such as 20GiB".to_owned())
}
