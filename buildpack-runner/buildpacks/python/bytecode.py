"""Gives each module of the app its bytecode, so that no start compiles it.

Arguments: the app's directory, and one that keeps the bytecode until the next build. The bytecode is checked against a hash
of its source, because a checkout gives every file a new time.
"""

from __future__ import annotations

import hashlib
import importlib.util
import os
import py_compile
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

# Installed packages have their bytecode already, and the others are not imported by a running app.
SKIPPED = {"node_modules", "__pycache__", "site-packages", "tests"}


def modules(top: Path) -> Iterator[Path]:
    for folder, folders, files in os.walk(top):
        folders[:] = [name for name in folders if not name.startswith(".") and name not in SKIPPED]
        yield from (Path(folder, name) for name in files if name.endswith(".py"))


def compile_module(source: Path, cache: Path) -> Path:
    """Write its bytecode, and return the copy in the cache."""
    facts = importlib.util.MAGIC_NUMBER + os.fsencode(source) + b"\0" + source.read_bytes()
    kept = cache / hashlib.sha256(facts).hexdigest()
    if not kept.exists():
        py_compile.compile(str(source), str(kept), doraise=True, invalidation_mode=py_compile.PycInvalidationMode.CHECKED_HASH)
    target = Path(importlib.util.cache_from_source(str(source)))
    target.parent.mkdir(exist_ok=True)
    shutil.copyfile(kept, target)
    return kept


def main() -> None:
    top, cache = Path(sys.argv[1]), Path(sys.argv[2])
    cache.mkdir(exist_ok=True)
    unused = set(cache.iterdir())
    for source in modules(top):
        try:
            unused.discard(compile_module(source, cache))
        except (OSError, py_compile.PyCompileError):
            # Templates and old scripts need not be valid. Python reports the error if the app imports one.
            continue
    for path in unused:
        path.unlink()


main()
