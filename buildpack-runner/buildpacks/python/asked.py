"""What a Pipfile, a pyproject.toml or a setup.py asks for, in pip's form.

Arguments: where the requirements go, where the constraints go. Prints what was read.
"""

import json
import os
import re
import sys
from urllib.parse import urlsplit

try:
    import tomllib
except ImportError:
    from pip._vendor import tomli as tomllib


def load(path):
    with open(path, "rb") as file:
        return tomllib.load(file)


def bounds(text):
    """A version in the form of Poetry or Pipenv: `^1.2`, `~1.2`, `1.2`, `*` or pip's own."""
    parts = []
    for part in (part.strip() for part in text.split(",")):
        short = re.fullmatch(r"([\^~])\s*(\d+(?:\.\d+)*)(.*)", part)
        if short:
            numbers = [int(number) for number in short[2].split(".")]
            first = next((at for at, number in enumerate(numbers) if number), len(numbers) - 1)
            at = first if short[1] == "^" else min(1, len(numbers) - 1)
            above = ".".join(map(str, numbers[:at] + [numbers[at] + 1]))
            parts += [f">={short[2]}{short[3]}", f"<{above}"]
        elif part[:1].isdigit():
            parts.append(f"=={part}")
        elif part not in ("", "*"):
            parts.append(part)
    return ",".join(parts)


def lines(table):
    """The requirements of a table of names, as Poetry and Pipenv have them."""
    for name, choices in table.items():
        for wanted in choices if isinstance(choices, list) else [choices]:
            wanted = {"version": wanted} if isinstance(wanted, str) else wanted
            if name == "python" or wanted.get("optional"):
                continue
            named = name + (f"[{','.join(wanted['extras'])}]" if wanted.get("extras") else "")
            place = wanted.get("url") or wanted.get("file") or wanted.get("path")
            if "git" in wanted:
                state = next((wanted[key] for key in ("rev", "tag", "branch", "ref") if key in wanted), None)
                named += f" @ git+{wanted['git']}" + (f"@{state}" if state else "")
            elif place:
                named = f"{named} @ {place}" if "://" in place else f"./{place}"
            else:
                named += bounds(wanted.get("version", "*"))
            yield named + (f" ; {wanted['markers']}" if wanted.get("markers") else "")


def pins(lock):
    """Every package that comes from an index in one version."""
    versions = {}
    for package in load(lock).get("package", []):
        source = package.get("source", {})
        if "version" in package and (not source or "registry" in source or source.get("type") == "legacy"):
            versions.setdefault(package["name"], set()).add(package["version"])
    return [f"{name}=={one}" for name, found in sorted(versions.items()) for one in found if len(found) == 1]


def sources(uv):
    """Where uv has packages from that are in no index. pip would take a stranger's of the same name."""
    packages = load("uv.lock").get("package", []) if os.path.exists("uv.lock") else []
    locked = {package["name"]: package.get("source", {}) for package in packages}
    need_indexes({"url": source["registry"]} for source in locked.values() if "registry" in source)
    # Members of a workspace name sources of their own.
    members = (f"{source.get('editable') or source.get('virtual')}/pyproject.toml" for source in locked.values())
    tables = [load(path).get("tool", {}).get("uv", {}) for path in members if os.path.exists(path)] + [uv]
    named = {re.sub(r"[-_.]+", "-", name).lower(): choices for table in tables for name, choices in table.get("sources", {}).items()}
    for name, choices in named.items():
        source = locked.get(name, {})
        for wanted in choices if isinstance(choices, list) else [choices]:
            path = next((source[kind] for kind in ("editable", "directory", "virtual", "path") if kind in source), wanted.get("path"))
            if "index" in wanted:
                continue
            if "git" in wanted:
                state = source.get("git", "").partition("#")[2] or wanted.get("rev") or wanted.get("tag") or wanted.get("branch")
                place = "git+" + wanted["git"].removeprefix("git+") + (f"@{state}" if state else "")
            elif "url" in wanted or path:
                place = wanted.get("url") or "file://" + os.path.abspath(path)
            else:
                sys.exit(f"{name} is a member of the workspace, and no uv.lock says where: run `uv lock`, and commit it")
            place += f"#subdirectory={wanted['subdirectory']}" if "subdirectory" in wanted else ""
            yield f"{name} @ {place}" + (f" ; {wanted['marker']}" if "marker" in wanted else "")


def need_indexes(indexes):
    """Refuse an index that pip does not ask, for the same reason."""
    told = " ".join(os.environ.get(name, "") for name in ("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL")).split()
    known = {urlsplit(url).hostname for url in told}
    for index in indexes:
        # There is none if the whole address is a variable.
        host = urlsplit(index.get("url", "https://pypi.org")).hostname
        if host not in {"pypi.org", "pypi.python.org", *known} and (host or not known):
            sys.exit(f"the app has packages from {host or index['url']}, which pip does not ask: slipway env set PIP_EXTRA_INDEX_URL=<address>")


def is_package(project, poetry, uv):
    """Whether there is something to install besides what it needs. Poetry's applications often have no package."""
    if poetry.get("package-mode") is False or uv.get("package") is False:
        return False
    if "poetry" not in project.get("build-system", {}).get("build-backend", "") or "packages" in poetry:
        return "build-system" in project
    name = re.sub(r"[-_.]+", "_", project.get("project", poetry).get("name", "")).lower()
    return any(os.path.exists(path) for path in (name, f"{name}.py", f"src/{name}"))


def asked():
    """What was read, the requirements, the constraints."""
    if os.path.exists("Pipfile.lock"):
        with open("Pipfile.lock", encoding="utf-8") as file:
            locked = json.load(file)
        need_indexes(locked.get("_meta", {}).get("sources", []))
        return "Pipfile.lock", list(lines(locked.get("default", {}))), []
    if os.path.exists("Pipfile"):
        need_indexes(load("Pipfile").get("source", []))
        return "Pipfile", list(lines(load("Pipfile").get("packages", {}))), []
    if not os.path.exists("pyproject.toml"):
        return "setup.py", ["."], []
    project = load("pyproject.toml")
    tools = project.get("tool", {})
    poetry, uv = tools.get("poetry", {}), tools.get("uv", {})
    older = [{"url": url} for url in [uv.get("index-url"), *uv.get("extra-index-url", [])] if url]
    need_indexes([*poetry.get("source", []), *tools.get("pdm", {}).get("source", []), *uv.get("index", []), *older])
    lock = next((lock for lock in ("uv.lock", "poetry.lock", "pdm.lock") if os.path.exists(lock)), None)
    source, constraints = (f"pyproject.toml with {lock}", pins(lock)) if lock else ("pyproject.toml", [])
    constraints += sources(uv)
    if is_package(project, poetry, uv):
        return source, ["."], constraints
    if "project" in project or poetry:
        needs = project.get("project", {}).get("dependencies", [])
        return source, needs or list(lines(poetry.get("dependencies", {}))), constraints
    # Only the settings of tools.
    return ("setup.py", ["."], []) if os.path.exists("setup.py") else (source, [], [])


if __name__ == "__main__":
    source, *texts = asked()
    for path, text in zip(sys.argv[1:], texts):
        with open(path, "w", encoding="utf-8") as file:
            file.write("\n".join(text))
    print(source)
