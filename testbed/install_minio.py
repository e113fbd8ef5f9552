"""Install MinIO, the S3 server of the backup tests, from conda-forge into the directory that is the argument."""

import asyncio
import importlib
import sys


async def install(prefix: str) -> None:
    rattler = importlib.import_module("rattler")
    records = await rattler.solve(["conda-forge"], ["minio-server >=2024"], virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, prefix, show_progress=False)


asyncio.run(install(sys.argv[1]))
