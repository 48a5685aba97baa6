#!/bin/bash
# Usage: make.sh nginx|postgres|redis
#
# Prints the path of an OCI layout with that image, and makes it first unless it is cached. The
# programs come from the Debian packages on this machine, so no network is needed. Each image is
# configured like the official one of its name. Needs root.
set -euo pipefail
umask 022

name=$1
recipe=$(dirname "$(realpath "$0")")/$name
cache=${XDG_CACHE_HOME:-$HOME/.cache}/groundswell/images
layout=$cache/$name-$(cat "$0" "$recipe"/* | sha256sum | cut -c1-12)

# Copies programs into the image, with the libraries that they load.
add_programs() {
    local libraries
    libraries=$(ldd "$@" | grep -o '/[^ ]* ' | sort -u)
    cp -L --parents "$@" $libraries root
}

# add_user NAME ID HOME
add_user() {
    echo "$1:x:$2:$2::$3:/bin/sh" >> root/etc/passwd
    echo "$1:x:$2:" >> root/etc/group
}

add_base() {
    mkdir -p root/{bin,etc,root,run,usr/local/bin,var}
    mkdir -m 1777 root/tmp
    ln -s /run root/var/run
    add_user root 0 /root
    add_programs /bin/sh /usr/bin/setpriv
    cp "$(command -v busybox)" root/bin
    for applet in $(busybox --list | grep -vxE 'busybox|sh|setpriv'); do
        ln -s busybox "root/bin/$applet"
    done
    install "$recipe/entrypoint.sh" root/usr/local/bin/docker-entrypoint.sh
}

configure() {
    umoci config --no-history --image oci:latest "$@"
}

make_image() {
    rm -rf "$layout.new"
    mkdir "$layout.new"
    cd "$layout.new"

    umoci init --layout oci
    umoci new --image oci:latest
    configure --config.env PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin \
        --config.entrypoint docker-entrypoint.sh
    add_base
    source "$recipe/recipe.sh"
    tar -C root --numeric-owner -cf layer.tar .
    umoci raw add-layer --image oci:latest layer.tar
    umoci gc --layout oci

    mv oci "$layout"
    rm -rf "$layout.new"
}

mkdir -p "$cache"
exec 9> "$cache/$name.lock"
flock 9
if [ ! -d "$layout" ]; then
    make_image >&2
fi
echo "$layout"
