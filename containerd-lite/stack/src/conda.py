"""Install a language runtime from conda-forge.

The argument is the request, a JSON file. The installed packages are listed in /tmp/packages.
Prints `refused VERSIONS` if the channel lacks the version.
"""

import asyncio
import fcntl
import importlib
import json
import os
import platform
import shutil
import subprocess
import sys
import traceback
from collections.abc import Callable
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, NoReturn

# The client of conda's makers. It checks each package against the SHA-256 of the channel's index.
CLIENT = "py-rattler==0.30.0"
CHANNEL = "conda-forge"
CACHE = Path("/cache")
BIN = Path("/usr/local/bin")
CA_BUNDLE = "/etc/ssl/certs/ca-certificates.crt"
SERIES_SHOWN = 12


def load_client() -> Any:
    """Import the client, which is installed on first use."""
    target = CACHE / CLIENT
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            partial = CACHE / "partial"
            shutil.rmtree(partial, ignore_errors=True)
            pip = next(Path("/usr/share/python-wheels").glob("pip-*.whl")) / "pip"
            options = ["--no-cache-dir", "--disable-pip-version-check", "--only-binary=:all:", f"--target={partial}"]
            subprocess.run([sys.executable, pip, "install", *options, CLIENT], check=True, stdout=sys.stderr)
            # After a power cut the name must not stand for files that were never written.
            subprocess.run(["find", partial, "-exec", "sync", "{}", "+"], check=True)
            partial.rename(target)
    sys.path.insert(0, str(target))
    return importlib.import_module("rattler")


def run(script: Callable[[], None]) -> NoReturn:
    """Run a script, and end the process at once. The client's threads can crash an interpreter that shuts down."""
    code = 1
    try:
        script()
        code = 0
    except SystemExit as stop:
        if isinstance(stop.code, str):
            print(stop.code, file=sys.stderr)
    except Exception:  # noqa: BLE001 - It is reported as the interpreter would.
        traceback.print_exc()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


def numbers(version: object) -> tuple[int, ...]:
    """The numbers of a release; none for a pre-release."""
    parts = str(version).split(".")
    return tuple(map(int, parts)) if all(part.isdigit() for part in parts) else ()


def dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))


async def install(request: dict[str, Any]) -> list[Any]:
    """Install the newest release that begins with the requested version, and return its packages."""
    rattler = load_client()
    recipe = request["recipe"]
    channel = request["mirror"] or CHANNEL
    gateway = rattler.Gateway(cache_dir=CACHE / "index")
    machine = f"linux-{platform.machine().replace('x86_64', '64')}"
    found = await gateway.query([channel], [machine, "noarch"], [recipe["package"]], recursive=False)
    releases = {numbers(record.version) for records in found for record in records} - {()}
    wanted = numbers(request["version"])
    fitting = [release for release in releases if release[: len(wanted)] == wanted]
    if not fitting:
        series = sorted({release[: request["series_parts"]] for release in releases})
        print("refused", ", ".join(map(dotted, series[-SERIES_SHOWN:])) or "none", flush=True)
        sys.exit(1)
    specs = [f"{recipe['package']} =={dotted(max(fitting))}", *recipe["with"]]
    solved = await rattler.solve([channel], specs, gateway=gateway, virtual_packages=rattler.VirtualPackage.detect())
    records = [one for one in solved if not any(fnmatch(one.name.normalized, name) for name in recipe["without"])]
    for record in records:
        if not record.sha256:
            sys.exit(f"the channel has no SHA-256 for {record.file_name}")
    await rattler.install(records, request["prefix"], cache_dir="/tmp/downloads", execute_link_scripts=False, show_progress=False)
    Path(request["prefix"], ".version").write_text(dotted(max(fitting)))
    return records


def adapt(prefix: Path, recipe: dict[str, Any]) -> None:
    """Make the runtime work without conda's activation scripts."""
    for name in ["conda-meta", "man", "share/man", "share/doc", "share/info", *recipe["exclude"]]:
        subprocess.run(["rm", "-rf", prefix / name], check=True)
    for pattern in recipe["programs"]:
        for program in (prefix / "bin").glob(pattern):
            (BIN / program.name).symlink_to(program)
    # Its OpenSSL has a bundle of its own, without the operator's authorities or the distribution's updates.
    bundle = prefix / "ssl/cacert.pem"
    if bundle.exists():
        bundle.unlink()
        bundle.symlink_to(CA_BUNDLE)
    # Ruby and Rust call the compilers by conda's names.
    if recipe["package"] in ("ruby", "rust"):
        for tool in ("cc", "gcc", "c++", "g++", "cpp", "ld", "as", "ar", "nm", "ranlib", "strip", "objdump", "pkg-config"):
            (BIN / f"{platform.machine()}-conda-linux-gnu-{tool}").symlink_to(f"/usr/bin/{tool}")
    # The layer is read-only, so a module without valid bytecode would be compiled at every start.
    if recipe["package"] == "python":
        library = next(prefix.glob("lib/python[0-9].*/os.py")).parent.resolve()
        unused = "/(test|tests|idlelib|tkinter|turtledemo|lib2to3|pydoc_data)/"
        subprocess.run([prefix / "bin/python", "-m", "compileall", "-qq", "-j0", "-x", unused, library], check=False)


def main() -> None:
    request = json.loads(Path(sys.argv[1]).read_text())
    os.environ.update(request["env"])
    try:
        records = asyncio.run(install(request))
    except Exception as error:  # noqa: BLE001 - The client's errors have no common base.
        sys.exit(f"{type(error).__name__}: {error}\nCONDA_MIRROR and PIP_INDEX_URL on the host name mirrors")
    adapt(Path(request["prefix"]), request["recipe"])
    Path("/tmp/packages").write_text("".join(f"{record.name.normalized} {record.version}\n" for record in records))


if __name__ == "__main__":
    run(main)
