"""Install servers for the tests from conda-forge. The arguments are a directory and the packages."""

import asyncio
import importlib
import os
import sys


async def install(prefix: str, packages: list[str]) -> None:
    rattler = importlib.import_module("rattler")
    records = await rattler.solve(["conda-forge"], packages, virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, prefix, show_progress=False)


asyncio.run(install(sys.argv[1], sys.argv[2:]))
# A thread of rattler may still be in Python, and then aborts the process during the interpreter's shutdown.
os._exit(0)
