//! What a container may reach and use: files, system calls, the network, memory and processes.

use super::*;

#[tokio::test]
async fn the_sandbox_is_closed() {
    require_isolation();
    let place = Place::new();
    let secret = place.root.path().join("secret");
    fs::write(&secret, "told").unwrap();
    fs::write("/tmp/groundswell-host-file", "x").unwrap();

    let script = r#"
        echo interfaces: $(tail -n +3 /proc/net/dev | cut -d: -f1)
        grep -E '^(CapEff|CapPrm|CapBnd|CapInh|CapAmb|NoNewPrivs|Seccomp|Groups|THP_enabled):' /proc/self/status
        echo uid: $(id -u) host: $(hostname) map: $(cat /proc/self/uid_map)
        for path in /root /home /sys /opt /srv /work /mnt; do [ -e $path ] && echo visible: $path; done
        ls -A /tmp
        [ "$(ls -A /var)" = tmp ] && [ -z "$(ls -A /var/tmp)" ] || echo visible: /var
        for path in /usr/x /etc/x /x /bin/x /proc/sys/kernel/hostname; do (echo > $path) 2>/dev/null && echo written: $path; done
        echo certificates: $(ls /etc/ssl/certs | wc -l) $(grep -c ' /etc/ssl ro,nosuid,nodev' /proc/self/mountinfo)
        [ -s /proc/kcore ] && echo kcore; [ -s /proc/keys ] && echo keys
        ls /dev | sort | tr '\n' ' '; echo
        unshare -U true 2>&1 && echo namespace made
        unshare -T true 2>&1 && echo time namespace made
        setarch -R true 2>&1 && echo randomization off
        mount -t tmpfs t /tmp 2>/dev/null && echo mounted
        cat /run/secrets/token; echo
        (echo x > /run/secrets/token) 2>/dev/null && echo written: token
        echo pid $$ of $(ls -d /proc/[0-9]* | wc -l)
        echo done
    "#;

    let mut spec = place.container(script);
    let Isolation::Container(container) = &mut spec.kind else { unreachable!() };
    container.binds.push(Bind {
        source: secret,
        destination: "/run/secrets/token".into(),
        read_only: true,
        owned_by_container: true,
    });

    let record = place.run(&spec).await;
    fs::remove_file("/tmp/groundswell-host-file").unwrap();
    let printed = place.stdout();
    assert_eq!(record.outcome, Outcome::Exited(0), "{printed}\n{}", place.printed(Stream::Stderr));

    let lines = printed.lines().map(str::trim).collect::<Vec<_>>();
    let has = |line: &str| assert!(lines.contains(&line), "no `{line}` in:\n{printed}");
    has("interfaces: lo");
    has(&format!("certificates: {} 1", fs::read_dir("/etc/ssl/certs").unwrap().count()));
    for set in ["CapEff", "CapPrm", "CapBnd", "CapInh", "CapAmb"] {
        has(&format!("{set}:\t0000000000000000"));
    }

    has("NoNewPrivs:\t1");
    has("Seccomp:\t2");
    has("Groups:");
    // The shim turns off transparent huge pages only for itself, not for the command.
    fs::read_to_string("/proc/self/status")
        .unwrap()
        .lines()
        .filter(|line| line.starts_with("THP_enabled"))
        .for_each(has);
    has("uid: 1000 host: build map: 0 99000 65535");
    has("unshare: unshare failed: Operation not permitted");
    assert!(
        printed.contains("personality"),
        "randomization was not refused by the filter: {printed}"
    );

    has("told");
    has("done");
    for bad in
        ["visible", "written", "kcore", "keys", "made", "off", "mounted", "groundswell-host-file"]
    {
        assert!(!printed.contains(bad), "`{bad}` in:\n{printed}");
    }

    let devices = lines.iter().find(|line| line.contains("urandom")).unwrap();
    assert!(
        ["sda", "vda", "mem", "kmsg", "kvm", "loop0"].iter().all(|name| !devices.contains(name)),
        "{devices}"
    );
}

#[tokio::test]
async fn calls_that_are_not_listed_fail_and_core_dumps_stay_off() {
    require_isolation();
    let place = Place::new();
    let program = r#"
        #include <assert.h>
        #include <errno.h>
        #include <sys/resource.h>
        #include <sys/socket.h>
        #include <sys/syscall.h>
        #include <unistd.h>
        #define REFUSED(...) assert(syscall(__VA_ARGS__) == -1 && errno == ENOSYS)
        int main(void) {
            REFUSED(SYS_name_to_handle_at, 0, 0, 0, 0, 0);
            REFUSED(SYS_io_uring_setup, 0, 0);
            REFUSED(SYS_clone3, 0, 0);
            REFUSED(SYS_socket, (long) AF_ALG, SOCK_SEQPACKET, 0);
            REFUSED(SYS_socket, 1L << 32 | AF_VSOCK, SOCK_STREAM, 0);
            struct rlimit limit = {0, 0};
            REFUSED(SYS_prlimit64, 0, 1L << 32 | RLIMIT_CORE, &limit, 0L);
            assert(setrlimit(RLIMIT_CORE, &limit) == 0 && setrlimit(RLIMIT_MEMLOCK, &limit) == 0);
            assert(getrlimit(RLIMIT_CORE, &limit) == 0 && limit.rlim_cur == 1);
        }
    "#;

    fs::write(place.workspace().join("calls.c"), program).unwrap();
    let record = place.run(&place.container("cc -o calls calls.c && ./calls")).await;
    assert_eq!(record.outcome, Outcome::Exited(0), "{}", place.printed(Stream::Stderr));
}

#[tokio::test]
async fn root_inside_is_nobody_outside() {
    require_isolation();
    let place = Place::new();
    fs::write(place.workspace().join("given"), "x").unwrap();
    std::os::unix::fs::symlink("/etc/passwd", place.workspace().join("link")).unwrap();

    let record =
        place
            .run(&place.container(
                "id -u; rm given && touch made && [ -O made ] && cat /proc/self/uid_map",
            ))
            .await;
    assert_eq!(record.outcome, Outcome::Exited(0), "{}", place.printed(Stream::Stderr));

    let made =
        std::os::unix::fs::MetadataExt::uid(&fs::metadata(place.workspace().join("made")).unwrap());
    assert_eq!(made, ContainerSpec::ID_BASE);
    assert_eq!(
        std::os::unix::fs::MetadataExt::uid(&fs::metadata("/etc/passwd").unwrap()),
        0,
        "a link was followed"
    );
}

#[tokio::test]
async fn the_loopback_can_be_used_and_nothing_else() {
    require_isolation();
    let place = Place::new();
    let script = r#"perl -MIO::Socket::INET -e '
        my $s = IO::Socket::INET->new(Listen => 1, LocalAddr => "127.0.0.1") or die "listen: $!";
        my $c = IO::Socket::INET->new(PeerAddr => "127.0.0.1", PeerPort => $s->sockport) or die "connect: $!";
        print "loopback\n";
        IO::Socket::INET->new(PeerAddr => "192.0.2.1", PeerPort => 80, Timeout => 3) and print "outside\n";'"#;
    place.run(&place.container(script)).await;
    assert_eq!(place.stdout(), "loopback\n", "{}", place.printed(Stream::Stderr));
}

#[tokio::test]
async fn an_out_of_memory_kill_is_told_with_its_peak() {
    require_isolation();
    for kind in ["container", "process"] {
        let place = Place::new();
        let script = "perl -e 'my $x = \"x\" x (300 << 20); print length $x'";
        let mut spec =
            if kind == "container" { place.container(script) } else { place.process(None, script) };
        spec.limits.memory_bytes = Some(64 << 20);
        let record = place.run(&spec).await;
        assert!(record.oom_killed, "{kind}: {record:?}");
        assert!(!record.succeeded() && place.stdout().is_empty(), "{kind}: {record:?}");
        let peak = record.memory_peak_bytes.unwrap();
        assert!((48 << 20..=64 << 20).contains(&peak), "{kind}: {peak}");
    }
}

#[tokio::test]
async fn a_fork_bomb_is_bounded_and_removed() {
    require_isolation();
    let place = Place::new();
    // The first shell forks only once, because it would exit if a second fork hit the limit.
    let mut spec = place.container("bomb() { bomb | bomb & }; bomb & while :; do :; done");
    spec.limits.pids = Some(40);
    spec.time_limit = Some(Millis::from_secs(5));
    let record = place.run(&spec).await;
    assert!(record.timed_out, "{record:?}");
    assert!(place.printed(Stream::Stderr).contains("ork"), "the limit on processes was never met");
}
