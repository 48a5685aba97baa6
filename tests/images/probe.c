// Prints what a container gets by default, as one `name: value` on each line. It is linked
// statically, so that it also runs in an image without a shell.
//
// `probe` prints and exits. `probe check` is a health check, and prints into a file. `probe serve`
// prints, adds what its health check has found, and stays.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <mntent.h>
#include <mqueue.h>
#include <pty.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define EACH(item, ...) \
    for (const char *list[] = {__VA_ARGS__, NULL}, **at = list, *item; (item = *at); at++)

static void say(const char *name, const char *detail, int is_true) {
    printf("%s%s: %s\n", name, detail, is_true ? "yes" : "no");
}

// The start of a file, until the next call. Zero bytes become line breaks.
static char *text_of(const char *path) {
    static char text[1 << 16];
    int file = open(path, O_RDONLY);
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    for (ssize_t at = 0; at < length; at++) text[at] = text[at] ? text[at] : '\n';
    text[length > 0 ? length : 0] = 0;
    return text;
}

static char *first_line(char *text) {
    text[strcspn(text, "\n")] = 0;
    return text;
}

// Whether `attempt` succeeds in a child, where it changes nothing for the rest of the probe.
static int succeeds(int (*attempt)(void)) {
    int status;
    fflush(stdout);
    pid_t child = fork();
    if (child == 0) _exit(attempt() != 0);
    return waitpid(child, &status, 0) == child && status == 0;
}

static void print_user(void) {
    gid_t groups[64];
    printf("user: %d:%d\ngroups:", getuid(), getgid());
    for (int at = 0, count = getgroups(64, groups); at < count; at++) printf(" %d", groups[at]);
    printf("\numask: %03o\n", umask(022));
    EACH(field, "CapEff", "CapPrm", "CapInh", "CapAmb", "CapBnd", "NoNewPrivs", "Seccomp:",
         "SigBlk") {
        char *line = first_line(strstr(text_of("/proc/self/status"), field));
        printf("status.%.*s: %s\n", (int)strcspn(line, ":"), line, strchr(line, '\t') + 1);
    }
    // podman passes on the signals from 32 on, which the C library ignores in spawned programs.
    char *ignored = strchr(strstr(text_of("/proc/self/status"), "SigIgn"), '\t');
    printf("status.SigIgn: %lx\n", strtoul(ignored, NULL, 16) & 0x7fffffff);
}

static void print_process(void) {
    char path[256], name[256];
    printf("directory: %s\n", getcwd(path, sizeof path));
    say("process.is-first", "", getpid() == 1);
    say("process.first-shows-variables", "", !!strstr(text_of("/proc/1/environ"), "FROM_IMAGE="));
    EACH(stream, "stdout", "stderr") {
        sprintf(path, "/dev/%s", stream);
        say("process.reopens-", stream, open(path, O_WRONLY) >= 0);
    }

    // The host name is meant to differ between two containers.
    gethostname(name, sizeof name);
    for (char **entry = environ; *entry; entry++) {
        int length = strcspn(*entry, "=");
        const char *value = *entry + length + 1;
        if (!strcmp(value, name)) value = "the host name";
        printf("variable.%.*s: %s\n", length, *entry, value);
    }
}

static void print_limits(void) {
    // In the order of their numbers.
    int resource = 0;
    EACH(name, "cpu", "fsize", "data", "stack", "core", "rss", "nproc", "nofile", "memlock", "as") {
        struct rlimit limit;
        getrlimit(resource++, &limit);
        printf("limit.%s: %ld %ld\n", name, (long)limit.rlim_cur, (long)limit.rlim_max);
    }

    // Programs look for their limits at the top of the control groups, in either version.
    int is_unified = access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0;
    const char *memory = is_unified ? "memory.max" : "memory/memory.limit_in_bytes";
    EACH(file, memory, is_unified ? "pids.max" : "pids/pids.max") {
        char path[256];
        sprintf(path, "/sys/fs/cgroup/%s", file);
        printf("cgroup.%s: %s\n", file, first_line(text_of(path)));
    }
    say("cgroup.is-top", "", !strstr(text_of("/proc/self/cgroup"), "/groundswell"));
    int is_writable = !access(is_unified ? "/sys/fs/cgroup" : "/sys/fs/cgroup/memory", W_OK);
    say("cgroup.is-writable", "", is_writable);
}

static void print_path(const char *path) {
    struct stat found;
    char target[256] = "";
    if (lstat(path, &found)) {
        printf("file.%s: missing\n", path);
    } else if (readlink(path, target, sizeof target - 1) > 0) {
        printf("file.%s: -> %s\n", path, target);
    } else if (S_ISCHR(found.st_mode)) {
        printf("file.%s: device %lx, mode %o\n", path, found.st_rdev, found.st_mode & 07777);
    } else {
        printf("file.%s: mode %o, owner %d:%d, %s\n", path, found.st_mode, found.st_uid,
               found.st_gid, access(path, W_OK) ? "read-only" : "writable");
    }
}

static void print_files(void) {
    glob_t found;
    EACH(path, "/", "/.dockerenv", "/dev", "/etc", "/etc/hosts", "/etc/hostname", "/etc/mtab",
         "/etc/resolv.conf", "/run", "/var", "/tmp", "/var/tmp", "/setuid", "/run/secrets/token") {
        print_path(path);
    }
    EACH(pattern, "/dev/*", "/dev/pts/*", "/tmp/kept*", "/var/tmp/*", "/run/kept*", "/mounted*",
         "/mounted/*") {
        if (glob(pattern, 0, NULL, &found)) continue;
        for (size_t at = 0; at < found.gl_pathc; at++) {
            // Only some kernels get this link, and it leads to a hidden file.
            if (strcmp(found.gl_pathv[at], "/dev/core")) print_path(found.gl_pathv[at]);
        }
    }
    EACH(path, "/proc/keys", "/proc/timer_list") {
        say("hidden.", path, !*text_of(path));
    }
    say("hidden.", "/sys/firmware", glob("/sys/firmware/*", 0, NULL, &found) != 0);
}

static void print_mounts(void) {
    EACH(path, "/", "/tmp", "/var/tmp", "/run", "/dev", "/dev/shm", "/dev/pts", "/dev/mqueue",
         "/proc", "/proc/sys", "/sys") {
        char kind[64] = "none";
        FILE *mounts = setmntent("/proc/mounts", "r");
        for (struct mntent *mount; (mount = getmntent(mounts));) {
            if (!strcmp(mount->mnt_dir, path)) snprintf(kind, sizeof kind, "%s", mount->mnt_type);
        }
        endmntent(mounts);
        struct statvfs space = {0};
        statvfs(path, &space);
        printf("mount.%s: %s%s\n", path, kind, space.f_flag & ST_RDONLY ? ", read-only" : "");
        if (!strcmp(path, "/dev/shm")) printf("shm.bytes: %lu\n", space.f_blocks * space.f_frsize);
    }
}

static int binds_port_80(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(80)};
    return bind(socket(AF_INET, SOCK_STREAM, 0), (void *)&address, sizeof address);
}

// Whether /etc/hosts gives `name` an address of this container.
static int is_own_name(const char *name) {
    for (char *line = strtok(text_of("/etc/hosts"), "\n"); line; line = strtok(NULL, "\n")) {
        struct sockaddr_in address = {.sin_family = AF_INET};
        char number[64], word[256];
        int read;
        if (sscanf(line, "%63s%n", number, &read) < 1) continue;
        if (!inet_pton(AF_INET, number, &address.sin_addr)) continue;
        for (line += read; sscanf(line, "%255s%n", word, &read) == 1; line += read) {
            if (strcmp(word, name)) continue;
            return !bind(socket(AF_INET, SOCK_DGRAM, 0), (void *)&address, sizeof address);
        }
    }
    return 0;
}

static void print_network(void) {
    char name[256];
    gethostname(name, sizeof name);
    say("name.is-the-machine's", "", !strcmp(name, getenv("MACHINE") ?: ""));
    say("name.is-in-", "/etc/hostname", !strcmp(name, first_line(text_of("/etc/hostname"))));
    say("name.resolves", "", is_own_name(name));
    say("name.localhost-resolves", "", is_own_name("localhost"));
    say("network.lists-", "eth0", access("/sys/class/net/eth0", F_OK) == 0);
    say("network.binds-port-80", "", succeeds(binds_port_80));
    say("socket.ping", "", socket(AF_INET, SOCK_DGRAM, IPPROTO_ICMP) >= 0);
    say("socket.raw", "", socket(AF_INET, SOCK_RAW, IPPROTO_ICMP) >= 0);
    say("socket.packet", "", socket(AF_PACKET, SOCK_RAW, 0) >= 0);
    say("socket.netlink", "", socket(AF_NETLINK, SOCK_RAW, 0) >= 0);
}

static int changes_root(void) { return chroot("/tmp"); }
static int changes_name(void) { return sethostname("taken", 5); }
static int switches_user(void) { return setgid(33) || setuid(33); }
static int switches_to_large_id(void) { return setuid(100000); }
static int gives_file_away(void) { return fchown(fileno(tmpfile()), 7, 7); }
static int makes_device(void) { return mknod("/tmp/null", S_IFCHR, 0x103) || unlink("/tmp/null"); }
static int makes_namespace(void) { return unshare(CLONE_NEWUSER); }
static int mounts(void) { return syscall(SYS_mount, "none", "/tmp", "tmpfs", 0, NULL); }
static int raises_priority(void) { return setpriority(PRIO_PROCESS, 0, -5); }
static int opens_queue(void) {
    return mq_open("/queue", O_CREAT, 0600, NULL) < 0 || access("/dev/mqueue/queue", F_OK);
}
static int opens_terminal(void) {
    int outer, inner;
    return openpty(&outer, &inner, NULL, NULL, NULL) || !ttyname(inner);
}
static int gains_root(void) { return execl("/setuid", "setuid", "is-root", NULL); }
static int calls_as_32_bits(void) {
#ifdef __x86_64__
    int call = 20;  // getpid
    __asm__ volatile("int $0x80" : "+a"(call) : : "r8", "r9", "r10", "r11");
#endif
    return 0;
}

// With these arguments, a call that passes the filter fails for another reason, or does nothing.
static int passes_filter(long call) {
    return syscall(call, -1, 0, 0, 0, 0, 0) >= 0 || (errno != ENOSYS && errno != EPERM);
}

static void print_abilities(void) {
#define TRY(attempt) say("may.", #attempt, succeeds(attempt))
    TRY(changes_root), TRY(changes_name), TRY(switches_user), TRY(switches_to_large_id);
    TRY(gives_file_away), TRY(makes_device), TRY(makes_namespace), TRY(mounts);
    TRY(raises_priority), TRY(opens_queue), TRY(opens_terminal), TRY(gains_root);
    TRY(calls_as_32_bits);

#define CALL(name) say("call.", #name, passes_filter(SYS_##name))
    CALL(adjtimex), CALL(clock_adjtime), CALL(name_to_handle_at), CALL(process_vm_readv);
    CALL(process_vm_writev), CALL(remap_file_pages), CALL(ptrace), CALL(io_setup), CALL(membarrier);
    CALL(memfd_create), CALL(pidfd_open), CALL(openat2), CALL(inotify_add_watch), CALL(shmget);
    CALL(mlock), CALL(sched_setaffinity), CALL(copy_file_range), CALL(fanotify_mark);
    CALL(add_key), CALL(bpf), CALL(io_uring_setup), CALL(perf_event_open), CALL(userfaultfd);
}

int main(int count, char **words) {
    const char *word = count > 1 ? words[1] : "";
    if (!strcmp(word, "is-root")) return geteuid() != 0;
    // The check fails until the service has printed, so that they do not disturb each other.
    if (!strcmp(word, "check")) {
        if (access("/tmp/checked", F_OK) == 0) return 0;
        if (access("/tmp/served", F_OK) || !freopen("/tmp/checking", "w", stdout)) return 1;
    }

    print_user();
    print_process();
    print_limits();
    print_files();
    print_mounts();
    print_network();
    print_abilities();
    printf("end: yes\n");
    fflush(stdout);
    if (!strcmp(word, "check")) return rename("/tmp/checking", "/tmp/checked");
    if (strcmp(word, "serve")) return 0;

    creat("/tmp/served", 0600);
    while (access("/tmp/checked", F_OK)) usleep(50000);
    fputs(text_of("/tmp/checked"), stdout);
    fflush(stdout);
    pause();
}
