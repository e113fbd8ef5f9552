"""List the packages that a layer from conda-forge would get now, without installing them.

The argument is the request of that layer's installer. The packages are listed in /tmp/packages.
"""

import asyncio
import importlib
import json
import os
import sys
from pathlib import Path

# conda.py, and the layer's own script, which is conda.py or postgres.py.
runtimes = importlib.import_module("runtimes")
installer = importlib.import_module("installer")


async def install_nothing(*_args: object, **_options: object) -> None:
    """Take the place of the client's installation."""


def main() -> None:
    request = json.loads(Path(sys.argv[1]).read_text())
    os.environ.update(request["env"])
    Path(request["prefix"]).mkdir(parents=True, exist_ok=True)
    try:
        runtimes.load_client().install = install_nothing
        records = asyncio.run(installer.install(request))
    except Exception as error:  # noqa: BLE001 - The client's errors have no common base.
        sys.exit(f"{type(error).__name__}: {' '.join(str(error).split())}")
    Path("/tmp/packages").write_text("".join(f"{record.name.normalized} {record.version}\n" for record in records))


if __name__ == "__main__":
    runtimes.run(main)
