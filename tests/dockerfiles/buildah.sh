#!/bin/bash
# Usage: buildah.sh STORE build BASE_LAYOUT CONTEXT OPTION...
#        buildah.sh STORE read LAYOUT
#        buildah.sh STORE cached BASE_LAYOUT CONTEXT
#
# Builds the Dockerfile in CONTEXT with buildah, or reads an image that another builder made. Then
# prints the image's configuration and files, one fact on each line. STORE is a scratch directory.
# `cached` is for benchmarks: it only builds, on overlay and with cached layers.
set -euo pipefail
shopt -s inherit_errexit
umask 022
export LC_ALL=C

store=$1
installed=${XDG_CACHE_HOME:-$HOME/.cache}/groundswell/tools/buildah/bin
export PATH=$PATH:$installed TMPDIR=$store
program=$installed/buildah
[ -x "$program" ] || program=buildah
if [[ $("$program" --version) != *" 1.43."* ]]; then
    echo "buildah 1.43 is missing; run \`cargo xtask setup --full\`" >&2
    exit 1
fi

mkdir -p "$store"
echo '{"default": [{"type": "insecureAcceptAnything"}]}' > "$store/policy.json"
# buildah insists on this helper, although chroot isolation makes no networks.
ln -sf /bin/false "$store/netavark"
printf '[engine]\nhelper_binaries_dir = ["%s"]\n' "$store" > "$store/containers.conf"
touch "$store/registries.conf"
export CONTAINERS_CONF=$store/containers.conf CONTAINERS_REGISTRIES_CONF=$store/registries.conf

storage=(--storage-driver vfs)
if [ "$2" = cached ]; then
    storage=(--storage-driver overlay --storage-opt overlay.skip_mount_home=true)
fi

buildah() {
    command "$program" --root "$store/root" --runroot "$store/run" "${storage[@]}" "$@"
}

pull() {
    buildah pull --quiet --signature-policy "$store/policy.json" "oci:$1:latest"
}

# build BASE_LAYOUT CONTEXT OPTION...
build() {
    if [ ! -e "$store/base" ]; then
        pull "$1" > "$store/base"
        buildah tag "$(cat "$store/base")" base
    fi
    # Only Docker's format has SHELL, HEALTHCHECK and ONBUILD.
    buildah build --isolation chroot --format docker --pull=never --identity-label=false \
        --http-proxy=false --signature-policy "$store/policy.json" --iidfile "$store/id" \
        --ulimit nofile=1024:1024 --ulimit nproc=4096:4096 "${@:3}" "$2" >&2
    cat "$store/id"
}

# Prints what is in the image whose id is $1, apart from what a runtime puts there.
print_files() {
    local container
    container=$(buildah from --pull=never --signature-policy "$store/policy.json" "$1")
    cd "$(buildah mount "$container")"
    find . -mindepth 1 -regextype egrep \
        -regex './(dev|proc|sys|etc/(hosts|hostname|resolv.conf))' -prune \
        -o -type f -printf '%p mode %m owner %U:%G links %n\n' \
        ! -path './facts/*' -exec md5sum --tag {} + \
        -o -type l -printf '%p -> %l owner %U:%G\n' \
        -o ! -type f -printf '%p type %y mode %m owner %U:%G\n'
    find . -path './facts/*' -type f -exec grep -H '' {} +
    getcap -r .
    cd /
    buildah rm "$container" > /dev/null
}

# Prints the configuration of the image whose id is $1.
print_configuration() {
    buildah inspect --type image --format '{{.Config}}' "$1" | jq --sort-keys . |
        jq -r '{os, architecture, author} + .config | del(.Hostname, .Image) | to_entries[]
            | select(.value | IN(null, false, "", "/", [], {}) | not)
            | if .key == "Env" then "Env \(.value[])" else "\(.key) \(.value | tojson)" end'
}

if [ "$2" = cached ]; then
    build "${@:3}" --layers
    exit
elif [ "$2" = build ]; then
    image=$(build "${@:3}")
else
    image=$(pull "$3")
fi
print_configuration "$image"
print_files "$image"
