#!/bin/bash
# fetch.sh PROJECT SOURCE INDEX: puts a project's sources with a lock file into SOURCE, and the packages that it needs into INDEX, laid
# out as their registry does. Everything comes through this machine's own apt, pip, npm and cargo, from wherever those are set to fetch.
# Runs in an empty folder; INDEX_URL is the index as builds reach it.
set -euo pipefail
project=$1 source=$2 index=$3
mkdir -p "$source" "$index"

unpack() { tar -xf "$1" --no-same-owner --strip-components=1 -C "$source"; }

from_debian() {
    mkdir -p lists/partial
    apt-get indextargets --format 'deb-src $(REPO_URI) bookworm main' 'Label: Debian' | sed -n 1p > sources.list
    local apt=(apt-get -qq -o "Dir::Etc::sourcelist=$PWD/sources.list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$PWD/lists" -o "Dir::Cache=$PWD")
    "${apt[@]}" update
    "${apt[@]}" source --download-only --tar-only "$1"
    unpack "$1"_*.orig.tar.?z
}

# The first argument is the project, the others are what it needs.
from_pypi() {
    local pip=(/usr/bin/python3 -m pip download --quiet) name version
    "${pip[@]}" --no-deps --no-binary "${1%==*}" "$1"
    unpack ./*.tar.gz
    "${pip[@]}" --only-binary :all: --dest wheels "${@:2}"
    for wheel in wheels/*; do
        IFS=- read -r name version _ <<< "${wheel#wheels/}"
        install -D -t "$index/pypi/$(tr 'A-Z_.' 'a-z--' <<< "$name")" "$wheel"
        echo "$name==$version --hash=sha256:$(sha256sum "$wheel" | cut -c-64)"
    done > "$source/requirements.lock"
}

case $project in
c)
    from_debian tinyproxy
    ;;
python)
    from_pypi flask==3.0.3 werkzeug==3.0.6 jinja2==3.1.6 itsdangerous==2.2.0 click==8.1.7 blinker==1.8.2 pytest==8.3.3 flit_core==3.9.0
    ;;
site)
    from_pypi itsdangerous==2.2.0 itsdangerous==2.2.0 sphinx==7.2.6 pallets-sphinx-themes==2.1.1 sphinxcontrib-log-cabinet==1.0.1
    ;;
node)
    from_debian node-express
    export npm_config_cache=$PWD/npm
    cd "$source"
    rm -f .npmrc
    npm pkg delete devDependencies.eslint devDependencies.nyc
    npm install --ignore-scripts --no-audit --no-fund --loglevel error
    rm -r node_modules
    mkdir "$index/npm"
    node - "$index/npm" <<'JS'
const fs = require("fs"), lock = require("./package-lock.json");
for (const entry of Object.values(lock.packages).filter((entry) => entry.integrity)) {
    const [kind, hash] = entry.integrity.split("-"), hex = Buffer.from(hash, "base64").toString("hex");
    const file = `${process.env.npm_config_cache}/_cacache/content-v2/${kind}/${hex.replace(/(..)(..)/, "$1/$2/")}`;
    if (!entry.optional || fs.existsSync(file)) fs.copyFileSync(file, `${process.argv[2]}/${hex}.tgz`);
    entry.resolved = `${process.env.INDEX_URL}/npm/${hex}.tgz`;
}
fs.writeFileSync("package-lock.json", JSON.stringify(lock, null, 2));
JS
    ;;
rust)
    # Builds see only /usr, so the toolchain comes from the index, as it would with rustup.
    toolchain=$(rustc --print sysroot)
    (cd "$toolchain" && tar -cf "$index/rust.tar" bin/cargo bin/rustc lib/lib{rustc,LLVM}* "lib/rustlib/$(rustc --print host-tuple)")
    settings=${CARGO_HOME:-$HOME/.cargo}/config.toml
    export CARGO_HOME=$PWD
    if [ -f "$settings" ]; then cp "$settings" .; fi
    cargo info --quiet tiny_http@0.12.0 > /dev/null
    unpack registry/cache/*/tiny_http-*.crate
    # The version in its lock file no longer compiles.
    cargo update --quiet --manifest-path "$source/Cargo.toml" rustc-serialize --precise 0.3.25
    cargo fetch --quiet --manifest-path "$source/Cargo.toml"
    install -D -t "$index/crates" registry/cache/*/*.crate
    echo "{\"dl\": \"$INDEX_URL/crates/{crate}-{version}.crate\"}" > "$index/crates/config.json"
    cd registry/index/*/.cache
    find . -type f | while read -r entry; do
        tr '\0' '\n' < "$entry" | grep -a '^{' | install -D /dev/stdin "$index/crates/$entry"
    done
    sed -i 's/"0.0.0.0:9975"/std::env::var("LISTEN").unwrap()/' "$source/examples/hello-world.rs"
    ;;
java)
    needed=(maven default-jdk-headless libmaven-{compiler,resources,jar}-plugin-java libsurefire-java junit4)
    dpkg -s "${needed[@]:2}" > /dev/null || { echo "apt-get install ${needed[*]}" >&2; exit 1; }
    from_debian libcommons-codec-java
    ln -s /usr/share/maven-repo "$index/maven"
    cp "$(dirname "$0")/pom.xml" "$source"
    cp "$(dirname "$0")/Server.java" "$source/src/main/java"
    ;;
esac
