"""Makes the images of images.rs in the working folder, with another tar than the one that reads them.

make: `layout/` (OCI, for two platforms), `saved.tar.gz` (the same as `docker save` writes it), and `hostile.tar`.
push HOST: copies `layout/` to that registry, and prints the digest of its index.
"""

import base64, gzip, hashlib, io, json, os, platform, ssl, sys, tarfile, urllib.request
from pathlib import Path
from tarfile import CHRTYPE, DIRTYPE, FIFOTYPE, LNKTYPE, SYMTYPE

ARCH = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
OCI = "application/vnd.oci.image."
OUTSIDE = os.path.abspath("outside")


def entry(name, data=b"", **fields):
    info = tarfile.TarInfo(name)
    for key, value in {"size": len(data), "mode": 0o755, "mtime": 1234, **fields}.items():
        setattr(info, key, value)
    return info, data


def link(name, target, type=SYMTYPE):
    return entry(name, type=type, linkname=target)


def tar(*entries):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for info, data in entries:
            archive.addfile(info, io.BytesIO(data))
    return out.getvalue()


BASE = tar(
    entry("./", type=DIRTYPE),
    entry("usr/bin/sh", Path("/bin/busybox").read_bytes()),
    *[link(f"usr/bin/{name}", "usr/bin/sh", LNKTYPE) for name in ["cat", "ls", "stat", "sleep", "head"]],
    link("bin", "/usr/bin"),
    *[entry(f"opt/{name}", b"old") for name in ["gone", "tree/deep/file", "opaque/old", "kept/file", "shared", "both"]],
    link("opt/was-link", "kept"),
    entry("home/ada", type=DIRTYPE, uid=1000, gid=50, mode=0o750),
    entry("home/far", uid=1 << 24),
)
CHANGES = tar(
    entry("opt/opaque/new"),
    entry("opt/both", b"new"),
    entry("opt/was-link", type=DIRTYPE),
    *[entry(f"opt/{name}") for name in [".wh.gone", ".wh.tree", ".wh.both", "opaque/.wh..wh..opq", "was-link/.wh..wh..opq"]],
    link("opt/twin", "opt/shared", LNKTYPE),
    entry("bin/tool", b"#!/bin/sh\necho tool", mode=0o4755, pax_headers={"SCHILY.xattr.user.color": "blue"}),
)
EMPTY = tar()
HOSTILE = tar(
    entry(f"{OUTSIDE}/victim", b"absolute"),
    link("up", "../" * 20 + OUTSIDE),
    entry("up/planted"),
    link("stolen", "up/victim", LNKTYPE),
    entry(f"{OUTSIDE}/.wh..wh..opq"),
    *[link(name, OUTSIDE) for name in ["etc", "proc", "dev", "tmp", "var", "run", "workspace", "out"]],
    entry("device", type=CHRTYPE, devmajor=1, devminor=3),
    entry("pipe", type=FIFOTYPE),
    entry("usr", type=DIRTYPE, pax_headers={"SCHILY.xattr.trusted.overlay.opaque": "y"}),
)
LAYERS = [BASE, EMPTY, CHANGES, EMPTY]


def digest(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


def encode(**fields):
    return json.dumps(fields).encode()


def config(layers, architecture=ARCH):
    rootfs = {"type": "layers", "diff_ids": [digest(layer) for layer in layers]}
    env = ["PATH=/bin", "FLAVOR=image", "SIZE=image", "OUT=/wrong", "HOME="]
    return encode(os="linux", architecture=architecture, rootfs=rootfs, config={"Env": env})


def saved(name, layers):
    paths = [f"{number}/layer.tar" for number in range(len(layers))]
    first = [paths[layers.index(layer)] for layer in layers]
    files = [entry(path, layer) if path == same else link(path, "../" + same) for path, same, layer in zip(paths, first, layers)]
    manifest = b"[" + encode(Config="config.json", RepoTags=[name], Layers=paths) + b"]"
    return tar(*files, entry("config.json", config(layers)), entry("manifest.json", manifest))


def index(store):
    """Stores all blobs and manifests, and returns the descriptor of their index."""

    def blob(kind, data):
        store(OCI + kind, data)
        return {"mediaType": OCI + kind, "digest": digest(data), "size": len(data)}

    def document(kind, **fields):
        return blob(kind, encode(schemaVersion=2, mediaType=OCI + kind, **fields))

    def manifest(architecture):
        made = document("manifest.v1+json", config=blob("config.v1+json", config(LAYERS, architecture)), layers=layers)
        return {**made, "platform": {"os": "linux", "architecture": architecture}}

    layers = [blob("layer.v1.tar+gzip", gzip.compress(layer, 1, mtime=0)) for layer in LAYERS]
    return document("index.v1+json", manifests=[manifest("s390x"), manifest(ARCH)])


def push(kind, data):
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile="registry.pem"))
    opener = urllib.request.build_opener(tls, urllib.request.ProxyHandler({}))

    def send(method, url, data=b"", kind="application/octet-stream"):
        headers = {"Authorization": "Basic " + base64.b64encode(b"ada:sesame").decode(), "Content-Type": kind}
        return opener.open(urllib.request.Request(url, data, headers, method=method), timeout=60)

    base = f"https://{sys.argv[2]}/v2/team/os"
    if "manifest" in kind or "index" in kind:
        send("PUT", f"{base}/manifests/{1 if 'index' in kind else digest(data)}", data, kind)
    else:
        send("PUT", send("POST", f"{base}/blobs/uploads/").headers["Location"] + "&digest=" + digest(data), data)


if sys.argv[1] == "push":
    print(index(push)["digest"], end="")
else:
    os.makedirs("layout/blobs/sha256")
    top = index(lambda _, data: Path("layout/blobs", *digest(data).split(":")).write_bytes(data))
    Path("layout/index.json").write_bytes(encode(schemaVersion=2, manifests=[top]))
    Path("layout/oci-layout").write_bytes(encode(imageLayoutVersion="1.0.0"))
    Path("saved.tar.gz").write_bytes(gzip.compress(saved("saved:1", LAYERS), 1))
    Path("hostile.tar").write_bytes(saved("hostile:1", [BASE, HOSTILE]))
    print(digest(config(LAYERS)), end="")
