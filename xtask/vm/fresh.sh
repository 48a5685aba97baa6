# Checks on the host that a build runs in a machine started by the example hook, and that the
# machine and its credential are gone afterward.
#
# The script runs in an empty directory, as the first process of its own PID and network namespaces,
# so nothing outlives it. $1 is the program, $2 is the directory of the guest's image, and $3 is the
# hook.
set -eu
. "$(dirname "$0")/support.sh"
# The timeout is longer here, because it runs on the clock of the host, which may be busy.
WAIT_MAX_S=900
trap 'tail -n 60 server.log launcher.log; swell events | tail -n 30' EXIT

mkdir bin shop
ln -s "$1" bin/swell
export PATH="$PWD/bin:$PATH" HOME="$PWD" NO_COLOR=1 SWELL_ADDR=http://127.0.0.1:7400
export MACHINE_IMAGE="$2" MACHINE_FOLDER="$PWD/machines" MACHINE_CPUS=1 MACHINE_MEMORY_MIB=256 MACHINE_SERVER=10.0.2.2:7400
# The host may be a virtual machine itself, whose /dev/kvm boots no guest.
export MACHINE_KVM=no
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
busybox mount -t tmpfs run /run
busybox ip link set lo up

step 'a server and a launcher'
swell cluster init --data "$PWD/server" > server.log 2>&1
swell server --config /dev/null --data "$PWD/server" >> server.log 2>&1 &
eventually 'the server is ready' busybox wget -q -O - http://127.0.0.1:7400/readyz
SWELL_TOKEN=$(cat server/tokens/admin)
export SWELL_TOKEN
eventually 'it knows its administrator' swell whoami
token=$(swell cluster token --role runner)
swell runner --config /dev/null --data "$PWD/launcher" --name launcher --join "$token" \
    --launcher --scale-hook "$3" --cpu 1 --memory 256MiB > launcher.log 2>&1 &

step 'a push is built in a machine of its own'
swell repo create shop > /dev/null 2>&1
swell pipeline create shop --repo shop > /dev/null
cat > shop/swell.toml <<'FILE'
[build]
cpu = 1
memory = "128MiB"
disk = "32MiB"
run = "echo kernel $(uname -r)"
[package]
run = "cp swell.toml $OUT"
FILE
git -C shop init -q -b main
git -C shop add .
git -C shop -c user.name=Ada -c user.email=ada@example.com commit -q -m first
eventually 'main is pushed' git -C shop push -q "http://ada:$SWELL_TOKEN@127.0.0.1:7400/git/shop" main

has_ended() { grep ' failed, and its console' launcher.log || swell --json status b1 | grep -E '"ended": ?true'; }
eventually 'the build has ended' has_ended
contains 'its state' "$(swell --json status b1)" 'ready-to-deploy'
contains 'its log' "$(swell logs b1)" 'kernel .*-cloud-amd64'

step 'the machine and its credential are gone'
name=$(swell --json status b1 | grep -oE 'vm-[0-9a-f]{12}' | tail -n 1)
contains 'its credential' "$(swell --json token ls "$name")" '"state": "revoked"'
equal 'runners of machines' "$(swell runner ls | grep -c vm- || true)" 0
eventually 'the machine is off' grep -E "$name (is gone|failed)" launcher.log
contains 'its end' "$(cat launcher.log)" "$name is gone"
equal emulators "$(processes qemu-system)" ''
equal 'files of machines' "$(find machines -mindepth 1 ! -name '*.lock')" ''
trap - EXIT
