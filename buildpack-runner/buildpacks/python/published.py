"""Print the package index's record of each pinned release, as one line of JSON.

The arguments are NAME==VERSION. The index, its login, proxies and certificates are those that pip would use, because
pip's own session makes the requests. A release that the index lacks is left out.
"""

import html
import importlib
import json
import platform
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

ACCEPT = "application/vnd.pypi.simple.v1+json, text/html;q=0.1"
REQUESTS_MAX = 8
TIMEOUT_SECONDS = 10


def files_of(response: Any) -> "list[dict[str, Any]]":
    """The files on a project's page, which is in the JSON of PEP 691 or in the HTML of PEP 503."""
    if "json" in response.headers.get("Content-Type", ""):
        return list(response.json()["files"])
    files = []
    for attributes, name in re.findall(r"<a\s((?:\"[^\"]*\"|[^>\"])*)>([^<]*)</a>", response.text):
        file = {key: html.unescape(value) for key, value in re.findall(r'data-([\w-]+)="([^"]*)"', attributes)}
        files.append({**file, "filename": name.strip()})
    return files


def is_of(file_name: str, version: str) -> bool:
    """Whether a file belongs to the release. 1.2 and 1.2.0 are the same."""
    short = re.escape(re.sub(r"(\.0)+$", "", version))
    return re.search(rf"^.+?-{short}(\.0)*(-.*\.whl|\.tar\.\w+|\.zip)$", file_name) is not None


def wheel_tag(file_name: str) -> "str | None":
    """The Python and ABI tags of a wheel that this machine can use."""
    if not file_name.endswith(".whl"):
        return None
    python, abi, system = file_name[: -len(".whl")].split("-")[-3:]
    fits = system == "any" or ("manylinux" in system and system.endswith(platform.machine()))
    return f"{python}-{abi}" if fits and not python.startswith(("pp", "graalpy")) else None


def record(session: Any, index: str, pin: str) -> "dict[str, Any] | None":
    name, version = pin.split("==")
    response = session.get(f"{index.rstrip('/')}/{name}/", headers={"Accept": ACCEPT}, timeout=TIMEOUT_SECONDS)
    files = [file for file in files_of(response) if is_of(file["filename"], version)] if response.ok else []
    if not files:
        return None
    return {
        "name": name,
        "uploaded": min((file["upload-time"] for file in files if file.get("upload-time")), default=None),
        "requires_python": files[0].get("requires-python"),
        "wheels": sorted({tag for tag in (wheel_tag(file["filename"]) for file in files) if tag}),
    }


def main() -> None:
    command = importlib.import_module("pip._internal.commands").create_command("download")
    options, _ = command.parse_args(["--retries=1", "--no-input", "--no-cache-dir"])
    if options.no_index:
        return
    with command.main_context():
        session = command.get_default_session(options)
        with ThreadPoolExecutor(REQUESTS_MAX) as pool:
            found = list(pool.map(lambda pin: record(session, options.index_url, pin), sys.argv[1:]))
    sys.stdout.writelines(json.dumps(one) + "\n" for one in found if one)


if __name__ == "__main__":
    main()
