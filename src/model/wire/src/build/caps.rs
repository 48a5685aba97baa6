//! The caps that a runner's operator sets on builds, and the limits that a build is granted under
//! them. This module must not depend on how limits are enforced.

use swell_pipeline_file::{Build, PipelineFile};
use swell_records::build::Resources;
use swell_values::units::{ByteSize, Millis};

/// Limits from a runner's own configuration. Neither a pipeline file nor a server can raise them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BuildCaps {
    /// CPU and memory of all builds together.
    pub total: Resources,
    /// Maximum limits of a single build.
    pub each: BuildLimits,
    /// Maximum number of files, directories and links per build.
    pub inodes: u64,
    /// Maximum number of processes and threads per build.
    pub pids: u64,
    /// Disk space of the unpacked images of all builds.
    pub image_disk: ByteSize,
    /// Disk space of the caches of all builds.
    pub caches: ByteSize,
}

/// The limits of a build that its pipeline file can set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BuildLimits {
    pub resources: Resources,
    /// Size of the file system that holds the checkout and `$OUT`.
    pub disk: ByteSize,
    /// Time limit for all phases together.
    pub timeout: Millis,
}

impl BuildLimits {
    /// The limits that `file` asks for.
    pub fn asked_by(file: &PipelineFile) -> Self {
        Self {
            resources: Resources::asked_by(&file.build),
            disk: file.build.disk,
            timeout: file.build.timeout,
        }
    }
}

impl BuildCaps {
    /// The limits that a build of `file` runs with. Each is the requested value or the cap,
    /// whichever is lower.
    pub fn grant(&self, file: &PipelineFile) -> BuildLimits {
        let asked = BuildLimits::asked_by(file);
        let most = self.each;
        let resources = Resources {
            cpu_millis: asked
                .resources
                .cpu_millis
                .min(most.resources.cpu_millis)
                .min(self.total.cpu_millis),
            memory: asked.resources.memory.min(most.resources.memory).min(self.total.memory),
        };

        BuildLimits {
            resources,
            disk: asked.disk.min(most.disk),
            timeout: asked.timeout.min(most.timeout),
        }
    }

    /// The disk size of a build whose pipeline file does not set one.
    pub fn default_disk(&self) -> ByteSize {
        Build::default().disk.min(self.each.disk)
    }

    /// Maximum number of processes and threads of all builds together. Allows one build's limit per
    /// CPU, but at least twice that limit.
    pub fn total_pids(&self) -> u64 {
        let builds = self.total.cpu_millis.div_ceil(1000).max(2);
        self.pids.saturating_mul(builds.into()).min(KERNEL_PIDS_MAX)
    }
}

/// Linux refuses a higher limit (`PID_MAX_LIMIT`).
const KERNEL_PIDS_MAX: u64 = 1 << 22;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn limits(cpu_millis: u32, memory_gib: u64, disk_gib: u64, seconds: u64) -> BuildLimits {
        let resources = Resources { cpu_millis, memory: ByteSize(memory_gib << 30) };
        BuildLimits {
            resources,
            disk: ByteSize(disk_gib << 30),
            timeout: Millis::from_secs(seconds),
        }
    }

    #[test]
    fn build_gets_the_least_of_what_it_asks_its_cap_and_the_runner() {
        let file = "[build]\ncpu = 4\nmemory = '4GiB'\ndisk = '4GiB'\ntimeout = '4s'\n[package]\nrun = 'true'\n";
        let file = PipelineFile::parse(file).unwrap();
        let small = limits(1000, 1, 1, 1);
        let large = limits(8500, 8, 8, 8);
        let caps = |total: BuildLimits, each| BuildCaps {
            total: total.resources,
            each,
            inodes: 1,
            pids: 10,
            image_disk: ByteSize(0),
            caches: ByteSize(0),
        };

        assert_eq!(caps(large, large).grant(&file), limits(4000, 4, 4, 4));
        assert_eq!(caps(large, small).grant(&file), small);
        let plain = PipelineFile::parse("[package]\nrun = 'true'\n").unwrap();
        for caps in [caps(large, small), caps(large, limits(1000, 1, 100, 1))] {
            assert_eq!(caps.default_disk(), caps.grant(&plain).disk);
        }
        assert_eq!(caps(small, large).grant(&file), limits(1000, 1, 4, 4));
        assert_eq!([small, large].map(|total| caps(total, small).total_pids()), [20, 90]);
    }
}
