//! The machine's memory.

use std::fs;

/// All of the machine's memory, in bytes. None if the system does not tell.
pub fn memory_bytes() -> Option<u64> {
    total(&fs::read_to_string("/proc/meminfo").ok()?)
}

/// The memory that programs could still take without swapping, in bytes, as the kernel estimates.
pub fn available_bytes() -> Option<u64> {
    figure(&fs::read_to_string("/proc/meminfo").ok()?, "MemAvailable:")
}

fn total(meminfo: &str) -> Option<u64> {
    figure(meminfo, "MemTotal:")
}

fn figure(meminfo: &str, name: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_is_read_in_bytes() {
        assert_eq!(
            total("MemTotal:       32657012 kB\nMemFree:         1234 kB\n"),
            Some(32_657_012 * 1024)
        );
        assert_eq!(total("MemFree: 1 kB"), None);
        assert!(memory_bytes().is_some_and(|bytes| bytes > 1 << 20));
    }
}
