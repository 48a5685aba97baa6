# The checks of `cargo xtask vm`. A systemd unit of the guest runs them as root at each boot. They
# use the package as the README describes. The sample project is in hello/. If next.deb is beside
# this script, the long form runs, which adds a reboot and an upgrade.
set -eu
. /mnt/support.sh
trap explain EXIT
export HOME=/root DEBIAN_FRONTEND=noninteractive NO_COLOR=1
mkdir -p /var/lib/check /home/ada
cd /home/ada

ADDRESS=https://10.0.0.1:7400
PASSWORD=correct-horse-battery

# Runs a command as the README's developer, who connects over TLS with her own token.
ada() { HOME=/home/ada SWELL_ADDR=$ADDRESS "$@"; }

apt() { apt-get -qq -o Dpkg::Use-Pty=0 "$@" > /run/apt 2>&1 || fail "apt $*: $(cat /run/apt)"; }

serves() { [ "$(busybox wget -q -O - --header 'Host: hello.example.com' http://10.0.0.1/)" = "$1" ]; }

# push BRANCH TEXT: pushes a commit with TEXT in index.html. The text also tells build.sh what to
# do.
push() {
    echo "$2" > index.html
    ada git add .
    ada git -c user.name=Ada -c user.email=ada@example.com commit -q -m "$2"
    eventually "$1 is pushed" ada git push -q "$ADDRESS/git/hello" "HEAD:refs/heads/$1"
}

# ends ID CODE: waits until a build or rollout has ended. `swell status` must then exit with CODE.
ends() {
    eventually "$1 has ended" has_ended "$1"
    [ "$code" = "$2" ] || fail "$1 ended with exit code $code, not $2: $(swell why "$1")"
}

has_ended() {
    code=0
    result=$(swell status "$1" --watch --timeout 60s) || code=$?
    echo "$result"
    # An error prints no result. Exit codes 6 and 9 mean that the end is still to come.
    [ -n "$result" ] && [ "$code" != 6 ] && [ "$code" != 9 ]
}

# The process id of the service. It is the oldest match, because httpd forks for each request.
instance() { pgrep -o -f '^busybox httpd'; }

is_healthy() { swell status | grep 'healthy 1/1'; }

# Also checks the restart counts, because a crashed unit would be back unnoticed in two seconds.
check_units() {
    states=$(systemctl show --value -p ActiveState -p NRestarts $UNITS | xargs)
    equal 'restarts and states of the units' "$states" '0 active 0 active 0 active 0 active'
}

check_install() {
    step 'Debian 12 with systemd and pure cgroup v2'
    contains release "$(cat /etc/debian_version)" '^12\.'
    equal 'first process' "$(cat /proc/1/comm)" systemd
    equal 'control groups' "$(grep cgroup /proc/mounts | cut -d ' ' -f 2,3)" '/sys/fs/cgroup cgroup2'
    equal 'network devices' "$(ls /sys/class/net)" lo
    files > /var/lib/check/files

    step 'install and join'
    apt install /mnt/swell.deb
    printf 'listen = "0.0.0.0:7400"\nadvertise = "10.0.0.1:7400"\n' >> /etc/swell/server.toml
    swell cluster init
    systemctl enable --quiet --now swell-server
    eventually 'the server is ready' busybox wget -q -O - http://127.0.0.1:7400/readyz
    eventually 'it knows its administrator' swell whoami
    swell env create production --select tier=web
    join runner 'build_pids_max = 32'
    join agent 'address = "10.0.0.1"\nlabel = { tier = "web" }' --label tier=web
    join gateway 'listen = ["0.0.0.0:80"]\nenv = ["production"]\nhost = { "hello.example.com" = "hello/production/web" }' --env production

    hash=$(swell cluster ca show | grep -o 'sha256:[0-9a-f]*')
    token=$(swell token create ada --role developer)
    echo "$token" | ada swell login --ca-hash "$hash"
    cp -r /mnt/hello/. .
    echo .config > .gitignore
    git init -q -b main
    ada swell repo create hello 2> /run/advice
    eval "$(grep -o 'git config [^`]*' /run/advice)"
    ada swell pipeline create hello --repo hello > /dev/null
    echo "$PASSWORD" | swell secret set db --pipeline hello --services
    eventually 'the target is there' has_target
}

# join ROLE LINES FLAG...
join() {
    role=$1 lines=$2
    shift 2
    token=$(swell cluster token --role "$role" "$@")
    printf "join = \"%s\"\n$lines\n" "$token" >> "/etc/swell/$role.toml"
    systemctl enable --quiet --now "swell-$role"
}

has_target() { swell fleet ls | grep guest; }

check_build() {
    step 'a push is built within its limits, and served'
    push main first
    eventually 'the build waits' runs 'busybox sleep 1000'
    eventually 'its daemon runs' runs 'busybox sleep 2000'
    equal "the daemon's limits" "$(limits "$(processes 'busybox sleep 2000')")" 'memory 67108864, swap 0, pids 32, cpu 90000 100000'
    # Checks that these traces exist now, so that their absence later proves the cleanup.
    contains 'its control group' "$(traces_of_builds)" '/groundswell/builds/.*/b1-'
    contains 'its mount' "$(traces_of_builds)" '^/dev/loop'
    contains 'its loop device' "$(loop_devices)" '/b1-.*/disk.img'
    kill "$(processes 'busybox sleep 1000')"
    ends b1 0
    equal 'daemons after the build' "$(processes 'busybox sleep 2000')" ''
    ends r1 0
    eventually 'the gateway serves it' serves first
}

check_build_limits() {
    step 'a build that takes too much memory'
    push memory memory
    ends b2 1
    contains 'reported' "$(swell why b2)" 'out of memory \(limit 64MiB, peak 6[34](\.[0-9])?MiB\)'

    step 'a build that starts too many processes'
    push pids pids
    ends b3 1
    contains 'reported' "$(swell why b3)" 'run out of processes'
    equal 'its last words' "$(swell logs b3 | grep -o '[0-9]* processes run' | tail -n 1)" '32 processes run'
    equal 'processes after the build' "$(processes 'busybox sleep')" ''
    eventually 'builds have left no control group, mount, loop device or folder' is_empty traces_of_builds
}

check_service_limits() {
    step 'limits of a service'
    equal 'its limits' "$(limits "$(instance)")" 'memory 33554432, swap 0, pids 24, cpu 80000 100000'
    check_secret
    ada swell reconfigure hello -e production --set GREEDY=yes --detach
    ends r2 3
    why=$(swell why r2)
    contains 'reported' "$why" 'killed for lack of memory'
    contains 'its end' "$why" 'signal 9 \(out of memory\)'
    eventually 'the former release serves' serves first
    check_units
}

check_secret() {
    pid=$(instance)
    equal 'its secret in the environment' "$(tr '\0' '\n' < "/proc/$pid/environ" | grep '^DB=')" "DB=$PASSWORD"
    equal 'its secret in a file' "$(cat "/proc/$pid/root/run/secrets/db")" "$PASSWORD"
}

check_reboot() {
    step 'after the reboot, without a server'
    eventually 'the gateway serves again' serves first
    check_secret
    equal 'the server' "$(systemctl is-active swell-server)" inactive
    equal 'files with the secret' "$(grep -rlsF "$PASSWORD" /var/lib/swell /var/lib/private /etc/swell)" ''

    step 'the server returns'
    systemctl enable --quiet --now swell-server
    eventually 'the deployment is healthy' is_healthy
    equal 'its limits' "$(limits "$(instance)")" 'memory 33554432, swap 0, pids 24, cpu 80000 100000'
    push other rebooted
    ends b4 0
    check_units
}

check_upgrade() {
    step 'upgrade'
    former=$(instance)
    before=$(stat -c %i /usr/bin/swell)
    apt install /mnt/next.deb
    contains version "$(dpkg-query -W swell)" '\+next$'
    [ "$(stat -c %i /usr/bin/swell)" != "$before" ] || fail 'the program was not replaced'
    systemctl try-restart 'swell-*'
    for unit in $UNITS; do
        equal "$unit runs" "$(readlink "/proc/$(systemctl show --value -p MainPID "$unit")/exe")" /usr/bin/swell
    done
    eventually 'the gateway serves' serves first
    # A build keeps all four roles busy for a while. If the agent were going to replace the
    # instance, it would have done so by then.
    push other upgraded
    ends b5 0
    eventually 'the deployment is healthy' is_healthy
    equal 'the instance is still' "$(instance)" "$former"
    push main second
    eventually 'the next push is served' serves second
    ends r3 0
    check_units
}

# deploy NAME: creates a pipeline, and deploys the directory of its name without a build.
deploy() {
    swell repo create "$1" 2> /dev/null
    swell pipeline create "$1" --repo "$1" > /dev/null
    swell artifact push "$1" "/mnt/$1" --file "/mnt/$1/swell.toml" --commit "$(printf %040d 1)"
    swell deploy "$1" -e production || fail "$1 was not deployed"
}

# answers SERVICE.PIPELINE TEXT
answers() { [ "$(busybox wget -q -O - --header "Host: $1.production" http://10.0.0.1/)" = "$2" ]; }

check_private_image() {
    step 'an image on a private network'
    swell image import /mnt/nginx --name nginx
    deploy site
    eventually 'the gateway serves it' answers web.site 'Welcome to nginx!'
    master=$(processes 'nginx: master')
    for kind in net pid user; do
        [ "$(readlink "/proc/$master/ns/$kind")" != "$(readlink "/proc/1/ns/$kind")" ] || fail "it shares the $kind namespace"
    done
    contains "its root's id on the target" "$(ps -o uid= -p "$master")" '[1-9]'

    systemctl stop swell-agent
    answers web.site 'Welcome to nginx!' || fail 'it does not serve without the agent'
    systemctl start swell-agent
    nft flush ruleset
    eventually 'it serves after the rules were flushed' answers web.site 'Welcome to nginx!'
    equal 'the instance is still' "$(processes 'nginx: master')" "$master"

    swell undeploy site -e production --yes
    eventually 'no interface or rule is left' is_empty traces_of_networks
}

names_unit() { swell doctor 2>&1 | grep -F swell-agent.service; }

restart_agent() {
    systemctl daemon-reload
    systemctl restart swell-agent
}

check_first_unit() {
    step "existing releases under the agent's unit of 0.1.0"
    deploy notes
    cp /mnt/first-agent.service /etc/systemd/system/swell-agent.service
    restart_agent
    kill -KILL $(processes 'busybox httpd -f -h .*/state')
    for service in plain image; do
        eventually "$service starts again, and adds to its data" answers "$service.notes" ..
    done
    eventually 'swell doctor names the remedy' names_unit

    rm /etc/systemd/system/swell-agent.service
    restart_agent
    swell undeploy notes -e production --yes
}

check_removal() {
    step undeploy
    contains "the service's control group" "$(traces)" '/groundswell/agent/.*/hello~'
    swell undeploy hello -e production --yes
    eventually 'no control group, mount, loop device or process is left' is_empty traces

    step 'purge, while a service and a build run'
    ada swell deploy hello -e production --release hello@1 --detach
    push waiting 'first again'
    eventually 'the service runs' runs 'busybox httpd'
    eventually 'the build waits' runs 'busybox sleep 1000'
    apt purge swell
    eventually 'no control group, mount, loop device, process, unit or file in /run is left' is_empty traces_of_package
    equal 'files that came or went' "$(files | diff /var/lib/check/files - 2>&1 || true)" ''
}

if [ -e /var/lib/check/rebooted ]; then
    check_reboot
    check_upgrade
else
    check_install
    check_build
    check_build_limits
    check_service_limits
    if [ -e /mnt/next.deb ]; then
        step reboot
        touch /var/lib/check/rebooted
        systemctl disable --quiet swell-server
        trap - EXIT
        # systemctl warns that the guest has no D-Bus, and then asks systemd directly.
        systemctl reboot
        exec sleep infinity
    fi
fi
check_private_image
check_first_unit
check_removal
trap - EXIT
echo 'all checks passed'
# The host switches the machine off when it has read that line.
exec sleep infinity
