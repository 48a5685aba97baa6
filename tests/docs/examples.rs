//! The samples in `examples/` are pipelines that people copy: their own checks must pass.

use std::{fs, process::Command};

use crate::repository;

#[test]
fn examples_build_and_pass_their_own_checks_also_when_broken() {
    for (name, broken) in [("hello", false), ("hello", true), ("pair", false)] {
        let copy = tempfile::tempdir().unwrap();
        for entry in fs::read_dir(repository::root().join("examples").join(name)).unwrap() {
            let path = entry.unwrap().path();
            fs::copy(&path, copy.path().join(path.file_name().unwrap())).unwrap();
        }
        if broken {
            fs::write(copy.path().join("BROKEN"), "").unwrap();
        }
        let installed = format!("prefix={}", copy.path().join("out").display());
        for target in [&["check"][..], &["install", &installed]] {
            let output =
                Command::new("make").current_dir(copy.path()).args(target).output().unwrap();
            let said = [output.stdout, output.stderr]
                .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
                .join("\n");
            assert!(output.status.success(), "make {target:?} in examples/{name}:\n{said}");
        }
        assert!(copy.path().join("out/bin").exists());
    }
}
