"""Usage: configure.py LAYOUT JSON. Replaces the `config` object of the only image in a layout."""

import hashlib
import json
import pathlib
import sys

layout = pathlib.Path(sys.argv[1])


def blob(descriptor):
    return layout / "blobs" / descriptor["digest"].replace(":", "/")


def replace(descriptor, document):
    content = json.dumps(document).encode()
    descriptor.update(digest="sha256:" + hashlib.sha256(content).hexdigest(), size=len(content))
    blob(descriptor).write_bytes(content)


index = json.loads((layout / "index.json").read_text())
manifest = json.loads(blob(index["manifests"][0]).read_text())
image = json.loads(blob(manifest["config"]).read_text())
replace(manifest["config"], image | {"config": json.loads(sys.argv[2])})
replace(index["manifests"][0], manifest)
(layout / "index.json").write_text(json.dumps(index))
