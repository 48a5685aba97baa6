//! The flags by which a runner's operator caps what a pipeline file asks. Knows nothing of how they
//! are enforced.

use clap::{Args, value_parser};

use super::flag_values::cpus;
use swell_model::{
    build::{
        Resources,
        caps::{BuildCaps, BuildLimits},
    },
    units::{ByteSize, Millis},
};

/// Limits of each build on a runner.
#[derive(Debug, Clone, Args)]
pub struct BuildCapsArgs {
    /// Most CPUs that one build gets [default: those of --cpu]
    #[arg(long, value_name = "N", value_parser = cpus)]
    build_cpu_max: Option<f64>,
    /// Most memory that one build gets, such as 8GiB [default: that of --memory]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    build_memory_max: Option<ByteSize>,
    /// Most disk space that one build gets for its checkout and $OUT
    #[arg(long, default_value = "50GiB", value_name = "SIZE", value_parser = size)]
    build_disk_max: ByteSize,
    /// Most files, folders and links of one build
    #[arg(long, default_value_t = 2_000_000, value_name = "N", value_parser = value_parser!(u64).range(1000..=1_000_000_000))]
    build_inodes_max: u64,
    /// Most processes and threads of one build
    #[arg(long, default_value_t = 4096, value_name = "N", value_parser = value_parser!(u64).range(16..=1_000_000))]
    build_pids_max: u64,
    /// Most time that one build gets for all its phases
    #[arg(long, default_value = "6h", value_name = "DURATION")]
    build_timeout_max: Millis,
    /// Most disk space of all unpacked images
    #[arg(long, default_value = "20GiB", value_name = "SIZE", value_parser = size)]
    image_disk_max: ByteSize,
    /// Most disk space of the caches that are kept unpacked on this runner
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

/// A size that a build can work in and a volume can have.
fn size(text: &str) -> Result<ByteSize, String> {
    let size = text.parse().ok().filter(|size: &ByteSize| (16 << 20..=8 << 40).contains(&size.0));
    size.ok_or_else(|| "write a size from 16MiB to 8TiB, such as 20GiB".to_owned())
}
