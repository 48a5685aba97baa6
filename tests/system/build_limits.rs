//! Tests the limits of builds as a developer sees them. Attacks on the limits are in
//! `tests/attempts/limits.rs`.

use crate::{
    harness::{Dev, require_root, text},
    runners::push_build,
};

#[test]
fn full_disk_is_named_and_a_build_by_hand_is_scheduled_for_what_its_file_asks() {
    require_root();
    let mut dev = Dev::start(1);
    let id = push_build(
        &dev,
        "fat",
        "memory = '2100MiB'\ndisk = '16MiB'\nrun = 'head -c 3G /dev/zero > fat'",
    );
    assert_eq!(dev.ended_build(&id)["attempts"].as_array().unwrap().len(), 1);
    let why = dev.ok(&["why", &id]);
    assert!(why.contains("more than the 16MiB of [build].disk"), "{why}");

    let said = dev.swell(&["build", "fat", "--again"]);
    let build = dev.ended_build(&dev.newest_build("fat", 1));
    assert_eq!(build["attempts"].as_array().unwrap().len(), 2, "{build:#}\n{}", text(&said.stderr));
    assert!(
        build["state"] == "build-failed"
            && build["attempts"][0].to_string().contains("scheduled for"),
        "{build:#}"
    );

    let attempts = dev.data().join("server/runner/attempts");
    dev.wait_until("nothing is left of the attempts", |_| {
        std::fs::read_dir(&attempts).unwrap().next().is_none()
    });
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}
