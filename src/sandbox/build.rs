//! Compiles the seccomp filter that all containers share at build time. Compiling it at run time
//! would take libseccomp 3 ms for each container start.

#[path = "src/syscalls.rs"]
mod syscalls;

use std::{env, error::Error, fs::File, path::Path};

use libseccomp::ScmpArch;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=src/syscalls.rs");
    let target: ScmpArch =
        format!("SCMP_ARCH_{}", env::var("CARGO_CFG_TARGET_ARCH")?.to_uppercase()).parse()?;
    let mut filter = syscalls::empty_filter()?;
    if target != ScmpArch::native() {
        filter.add_arch(target)?.remove_arch(ScmpArch::Native)?;
    }
    syscalls::add_rules(&mut filter, &[])?;
    Ok(filter.export_bpf(File::create(Path::new(&env::var("OUT_DIR")?).join("container.bpf"))?)?)
}
