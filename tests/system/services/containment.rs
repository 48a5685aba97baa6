//! Tests what each instance has for itself: a writable layer, data at any path, its processes, and
//! its image's users.

use std::os::unix::fs::MetadataExt as _;

use super::*;

/// A service that runs `script`, and then serves its working directory.
fn after_script(script: &str, more: &str) -> String {
    format!(
        "[service.web]
        command = ['sh', '-c', '''{script}; exec python3 -m http.server $PORT''']
        ports.http = 'auto'
        stop.drain = '0s'
        health.min_healthy = '0s'
        {more}
        [deploy.production]
        bake = '0s'"
    )
}

fn wait_for_doctor(client: &Client, words: &str) {
    client.wait_until(&format!("the doctor says `{words}`"), |client| {
        text(&client.swell(&["doctor"]).stdout).contains(words)
    });
}

/// The number of loop devices whose files are in the test's directory.
fn loop_devices(client: &Client) -> usize {
    let devices = fs::read_dir("/sys/block").unwrap().flatten();
    let files = devices.flat_map(|one| fs::read_to_string(one.path().join("loop/backing_file")));
    files.filter(|file| file.contains(&*client.data().to_string_lossy())).count()
}

#[test]
fn application_writes_beside_its_code_up_to_a_limit_and_keeps_only_its_data() {
    require_root();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    shop.sh("mkdir -p out/logs out/storage/views; echo shipped > out/logs/log");
    let write = "mkdir tmp && echo started | tee -a logs/log storage/views/log";
    let fill = "echo rows > db.sqlite3; head -c 99M /dev/zero 2> storage/bytes > tmp/large; \
                (cd tmp; seq 9999 | xargs touch 2>&1) | head -1 > storage/files";
    let settings = "health.http = '/'\nlimits.disk = '16MiB'\ndata = { files = './storage' }";

    shop.assert_deployed(&shop.deploy(&after_script(&format!("{write}; {fill}"), settings)));
    assert!(shop.get("/storage/bytes").contains("No space left"));
    assert!(shop.get("/storage/files").contains("No space left"));
    assert_eq!(loop_devices(&dev), 1);
    wait_for_doctor(&dev, "the database file ./db.sqlite3");
    wait_for_doctor(&dev, "has filled its writable layer");

    // A task runs the same artifact on the same target.
    let task = "head -c 8M /dev/zero > large && echo $(cat logs/log storage/views/log)";
    let said = dev.ok(&["run", "shop", "--env=production", "--", "sh", "-c", task]);
    assert!(said.contains("shipped started\n"), "{said}");

    let refusal = dev.fails(&["restart", "shop"], 7);
    assert!(refusal.contains("./db.sqlite3") && refusal.contains("--allow-data-loss"), "{refusal}");
    assert_eq!(shop.get("/db.sqlite3"), "rows\n");

    let disposable = format!("{settings}\ndisposable = ['./db.sqlite3']");
    shop.assert_deployed(&shop.deploy(&after_script(write, &disposable)));
    assert_eq!(shop.get("/logs/log"), "shipped\nstarted\n");
    assert_eq!(shop.get("/storage/views/log"), "started\nstarted\n");
    wait_for_doctor(&dev, "nothing is known to be broken");

    Dev::kill(crate::changes::shims(&dev, "web-1")[0]);
    dev.ok(&["undeploy", "shop", "--env=production", "--yes"]);
    dev.wait_until("no loop device is left", |dev| loop_devices(dev) == 0);
}

#[test]
fn probe_sees_its_own_instance_and_not_that_of_another_release() {
    require_root();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    shop.assert_deployed(&shop.deploy(&after_script("cd /tmp", "health.http = '/'")));

    let search = "grep -aho SWELL_RELEASE=shop@. /proc/*/environ >> /tmp/seen; \
                  grep -qsx python3 /proc/*/comm && echo > /dev/tcp/127.0.0.1/$PORT";
    let probe = format!("health.command = ['bash', '-c', '{search}']\nhealth.timeout = '10s'");
    shop.assert_deployed(&shop.deploy(&after_script("cd /tmp", &probe)));
    dev.wait_until("the new release serves", |dev| {
        ask(dev.gateway, HOST, "/seen").is_ok_and(|(status, _)| status == 200)
    });
    let seen = shop.get("/seen");
    assert!(seen.contains("shop@2") && !seen.contains("shop@1"), "{seen}");
}

mod full {
    use std::{
        io,
        path::{Path, PathBuf},
    };

    use nix::sys::statvfs::statvfs;

    use super::*;
    use crate::{
        harness::mount,
        servers::{Servers, Setup},
        test_images,
    };

    const MIB: u64 = 1 << 20;

    /// Adds `mebibytes` to the file at `path`, and waits until the disk has what was accepted.
    fn append(path: &Path, mebibytes: u64) -> io::Result<()> {
        let mut file = fs::File::options().create(true).append(true).open(path)?;
        let written = io::copy(&mut io::repeat(1).take(mebibytes * MIB), &mut file);
        file.sync_all().expect("an accepted write was lost");
        written.map(drop)
    }

    /// Writes to the layer at `folder` until it has been refused many times.
    fn fill(folder: &Path) {
        for _ in 0..50 {
            let refusal = append(&folder.join("large"), 1024).unwrap_err();
            assert_eq!(refusal.kind(), io::ErrorKind::StorageFull, "{refusal}");
        }
    }

    #[test]
    fn layers_that_fill_without_an_agent_leave_room_for_another_layer_and_for_data() {
        require_root();
        let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
        let client = servers.at(1);
        let disk = servers.data("web-1");
        fs::create_dir(&disk).unwrap();
        mount(&["-t", "tmpfs", "-o", "size=400m,mode=755", "tmpfs", &disk.to_string_lossy()]);
        let free = || statvfs(&disk).map(|it| it.blocks_available() * it.fragment_size()).unwrap();
        servers.add_agent(1, None);
        let shop = Shop::create(&client);
        client.wait_for_agents(1);
        let deploy = || {
            let rollout = shop.deploy(&format!(
                "[service.idle]\ncommand = ['sh', '-c', 'sleep 9999; : idle-in {}']
                instances = 5\nhealth.min_healthy = '0s'\n[deploy.production]\nbake = '0s'",
                disk.display()
            ));
            assert_eq!(rollout["state"], "deployed", "{}", shop.why(&rollout));
        };
        deploy();
        assert_eq!(loop_devices(&client), 5);
        assert!(free() > 380 * MIB, "idle layers take no space");

        // The test writes in the working directories of the instances.
        servers.stop("web-1");
        let instances = client.processes(&["idle-in", &disk.to_string_lossy()]);
        let layers =
            Vec::from_iter(instances.iter().map(|pid| PathBuf::from(format!("/proc/{pid}/cwd"))));
        std::thread::scope(|scope| {
            for layer in &layers[1..] {
                scope.spawn(|| fill(layer));
            }
        });
        client.wait_until("the layers have grown", |_| {
            layers[1..].iter().for_each(|layer| fill(layer));
            free() < 150 * MIB
        });
        assert!(free() > 40 * MIB, "{}", free());
        append(&layers[0].join("log"), 2).unwrap();
        append(&disk.join("rows"), 20).unwrap();

        // Deleting a file returns its space.
        let before = free();
        fs::remove_file(layers[1].join("large")).unwrap();
        client.wait_until("the disk has more space", |_| free() > before + 10 * MIB);

        // If something else fills the disk, a layer refuses writes instead of losing them.
        let mut rest = fs::File::create(disk.join("rest")).unwrap();
        io::copy(&mut io::repeat(1), &mut rest).unwrap_err();
        client.wait_until("the layer has no room", |_| {
            statvfs(&layers[0]).unwrap().blocks_available() == 0
        });
        fill(&layers[0]);
        rest.set_len(0).unwrap();
        client.wait_until("the layer works again", |_| append(&layers[0].join("log"), 1).is_ok());

        servers.restart("web-1");
        client.wait_for_agents(1);
        deploy();
    }

    #[test]
    fn root_of_an_image_switches_users_and_has_no_privilege_on_the_target() {
        require_root();
        let layout = test_images::layout("redis");
        crate::network::enter();
        let dev = Dev::start(1);
        let shop = Shop::create(&dev);
        let deploy = |more: &str| {
            let rollout = shop.deploy(&format!(
                "[service.db]\nimage = 'redis'\nstop.drain = '0s'\n{more}
                health = {{ command = ['redis-cli', 'ping'], min_healthy = '0s', timeout = '10s' }}
                [deploy.production]\nbake = '0s'"
            ));
            assert_eq!(rollout["state"], "deployed", "{}", shop.why(&rollout));
        };
        let run = |line: &str| {
            let script = format!("exec 2>&1; {line}; true");
            dev.ok(&["run", "shop", "--env=production", "--", "sh", "-c", &script])
        };
        test_images::import(&dev, "redis");
        deploy("");
        wait_for_doctor(&dev, "its image has the volume /data");

        deploy("data = { rows = '/data' }");
        assert!(run("echo $(id -u) $(stat -c %U /etc/passwd /data)").contains("0 root redis"));
        for attack in [
            "mknod /disk b 7 0",
            "hostname taken",
            "mount -t tmpfs none /tmp",
            "ip link set lo down",
            "echo 1 > /proc/sys/vm/stat_interval",
            // The first process has the host's mounts, and the shim's variables.
            "cat /proc/1/mountinfo",
            "ls /proc/1/root",
            "! grep -q SWELL_TASK /proc/1/environ",
            "kill -0 1",
        ] {
            let said = run(&format!("({attack}) || echo refused"));
            assert!(said.contains("refused") && !said.contains("not found"), "{attack}: {said}");
        }

        // The stored owner depends on neither the target nor the deployment.
        run("echo kept > /data/note; chown 7 /data/note");
        let note = shop.sh(&format!("find {} -name note", dev.data().display()));
        assert_eq!(fs::metadata(note.trim()).unwrap().uid(), 0x7100_0007);

        shop.sh(&format!(
            "cp -rL {layout} next; umoci config --image next:latest --config.user redis"
        ));
        dev.ok(&["image", "import", "next", "--name", "redis"]);
        deploy("data = { rows = '/data' }");
        assert!(run("touch /data/new && echo $(id -un) $(cat /data/note)").contains("redis kept"));
    }

    #[test]
    fn health_check_and_stop_signal_of_an_image_apply_and_other_fields_are_named() {
        require_root();
        let layout = test_images::layout("redis");
        let dev = Dev::start(1);
        let shop = Shop::create(&dev);
        let config = serde_json::json!({
            "Cmd": ["sh", "-c", "trap \"echo asked; exit\" USR1; sleep 9999 & wait"],
            "Healthcheck": { "Test": ["CMD-SHELL", "echo probed > /proc/1/fd/1"], "Retries": 9 },
            "StopSignal": "SIGUSR1",
        });
        fs::write(dev.folder.path().join("configure.py"), include_str!("configure.py")).unwrap();
        shop.sh(&format!("cp -rL {layout} next; python3 configure.py next '{config}'"));
        let said = text(&dev.swell(&["image", "import", "next", "--name", "app"]).stderr);
        assert!(said.contains("configuration of app: Healthcheck.Retries\n"), "{said}");

        let rollout = shop.deploy(
            "[service.app]\nimage = 'app'\nnetwork = 'host'\nhealth.min_healthy = '0s'
            [deploy.production]\nbake = '0s'",
        );
        assert_eq!(rollout["state"], "deployed", "{}", shop.why(&rollout));
        dev.ok(&["restart", "shop"]);
        for word in ["probed", "asked"] {
            dev.wait_until(word, |dev| dev.ok(&["logs", "shop"]).contains(word));
        }
    }

    #[test]
    fn release_starts_without_process_namespaces_and_the_doctor_names_the_unit() {
        require_root();
        crate::first_unit::enter();
        let dev = Dev::start(1);
        let shop = Shop::create(&dev);
        let settings = "data = ['state']\nhealth.command = ['test', '-e', '${data}/state/rows']";
        shop.assert_deployed(&shop.deploy(&after_script("touch ${data}/state/rows", settings)));
        wait_for_doctor(&dev, "install this version's swell-agent.service");
    }
}
