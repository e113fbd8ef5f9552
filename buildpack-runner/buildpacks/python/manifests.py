"""Restores the entries that collectstatic has dropped from committed manifests, if their files exist.

The argument is a directory with copies of the manifests, at their paths in the app.
"""

import json
import sys
from pathlib import Path


def restore(before: Path, manifest: Path) -> None:
    try:
        old, new = json.loads(before.read_bytes())["paths"], json.loads(manifest.read_bytes())
        paths = new["paths"]
    except (OSError, ValueError, KeyError, TypeError):
        # Another program's file.
        return
    dropped = {name: file for name, file in old.items() if name not in paths and (manifest.parent / file).is_file()}
    if dropped:
        paths.update(dropped)
        manifest.write_text(json.dumps(new))
        print(f"       keeping {len(dropped)} committed entries of {manifest}")


for copy in Path(sys.argv[1]).rglob("staticfiles.json"):
    restore(copy, copy.relative_to(sys.argv[1]))
