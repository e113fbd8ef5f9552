"""Install a PostgreSQL server with its extensions from conda-forge.

The argument is the request, a JSON file. The installed packages are listed in /tmp/packages.
Prints `refused REASON` if the channel lacks the version.
"""

import asyncio
import importlib
import json
import os
import platform
import re
import sys
from pathlib import Path
from typing import Any

# The installer of language runtimes, conda.py.
runtimes = importlib.import_module("runtimes")

# Extensions that tenants may create, besides those that PostgreSQL itself trusts. Their scripts run as the superuser
# but execute nothing that a tenant could have defined, and their functions reach neither files nor the network.
TRUSTED = [
    "autoinc",
    "bloom",
    "dict_xsyn",
    "insert_username",
    "intagg",
    "moddatetime",
    "pg_freespacemap",
    "pg_prewarm",
    "pg_stat_statements",
    "pg_visibility",
    "pgrowlocks",
    "pgstattuple",
    "sslinfo",
    "vector",
]

# GDAL and its dependencies serve only postgis_raster, which is not offered.
LEFT_OUT = ("libgdal", "gdal")

WITHOUT_POSTGIS = """do $$ begin
  raise 'PostGIS is not installed for this database' using hint = 'Run: slipway pg set postgis=on';
end $$;
"""


def needed(solved: list[Any], roots: list[str]) -> list[Any]:
    """The records of `roots` and of their dependencies, except those that are left out."""
    by_name = {record.name.normalized: record for record in solved}
    found: dict[str, Any] = {}
    pending = list(roots)
    while pending:
        name = pending.pop()
        if name in by_name and name not in found and not name.startswith(LEFT_OUT):
            found[name] = by_name[name]
            pending.extend(re.split(r"[ <>=!~\[]", spec)[0].lower() for spec in found[name].depends)
    return list(found.values())


async def install(request: dict[str, Any]) -> list[Any]:
    """Install the newest release of the major version that the extensions allow, and return its packages."""
    rattler = runtimes.load_client()
    unsolvable = importlib.import_module("rattler.exceptions").SolverError
    channel = request["mirror"] or runtimes.CHANNEL
    gateway = rattler.Gateway(cache_dir=runtimes.CACHE / "index")
    required = ["postgis"] if request["postgis"] else []
    # pgvector has no build for some versions on arm64.
    fallback = [required] if platform.machine() == "aarch64" else []
    for extensions in (["pgvector", *required], *fallback):
        specs = [f"postgresql {request['major']}.*", *extensions]
        try:
            solved = await rattler.solve([channel], specs, gateway=gateway, virtual_packages=rattler.VirtualPackage.detect())
            break
        except unsolvable as error:
            sys.stderr.write(f"{error}\n")
    else:
        wanted = " with ".join([f"PostgreSQL {request['major']}", *required])
        print(f"refused conda-forge has no {wanted} for {platform.machine()}", flush=True)
        sys.exit(1)
    if "pgvector" not in extensions:
        print(f"step conda-forge has no pgvector for this version on {platform.machine()}, so it is left out", flush=True)
    records = needed(solved, ["postgresql", *extensions])
    for record in records:
        if not record.sha256:
            sys.exit(f"the channel has no SHA-256 for {record.file_name}")
    await rattler.install(records, request["prefix"], cache_dir="/tmp/downloads", execute_link_scripts=False, show_progress=False)
    return records


def rewrite(path: Path, text: str) -> None:
    """Replace a file, which may be a link to another."""
    path.unlink(missing_ok=True)
    path.write_text(text)


def trust_postgis(extensions: Path) -> None:
    """Let tenants run the installation script, inside the guard of postgis.sql. The update scripts stay untrusted."""
    version = re.findall(r"default_version = '(.*)'", (extensions / "postgis.control").read_text())[0]
    script = extensions / f"postgis--{version}.sql"
    before, after = Path("/postgis.sql").read_text().split("-- The extension's own script.\n")
    rewrite(script, f"{before}{script.read_text()}\n;\n{after}")
    rewrite(extensions / f"postgis--{version}.control", "trusted = true\n")
    for name in ("postgis_*", "address_standardizer*"):
        for path in extensions.glob(name):
            path.unlink()


def main() -> None:
    request = json.loads(Path(sys.argv[1]).read_text())
    os.environ.update(request["env"])
    try:
        records = asyncio.run(install(request))
    except Exception as error:  # noqa: BLE001 - The client's errors have no common base.
        sys.exit(f"{type(error).__name__}: {error}\nCONDA_MIRROR and PIP_INDEX_URL on the host name mirrors")
    prefix = Path(request["prefix"])
    runtimes.adapt(prefix, {"package": "postgresql", "programs": [], "exclude": ["include", "lib/bitcode", "share/gtk-doc"]})
    for library in prefix.glob("lib/*.a"):
        library.unlink()
    extensions = prefix / "share/extension"
    for name in TRUSTED:
        control = extensions / f"{name}.control"
        if name != "vector" or control.exists():
            rewrite(control, f"{control.read_text()}\ntrusted = true\n")
    if request["postgis"]:
        trust_postgis(extensions)
    else:
        # PostgreSQL's own error would not name the setting.
        rewrite(extensions / "postgis.control", "comment = 'needs the setting postgis=on'\ndefault_version = 'off'\nsuperuser = false\n")
        rewrite(extensions / "postgis--off.sql", WITHOUT_POSTGIS)
    Path("/tmp/packages").write_text("".join(f"{record.name.normalized} {record.version}\n" for record in records))


if __name__ == "__main__":
    runtimes.run(main)
