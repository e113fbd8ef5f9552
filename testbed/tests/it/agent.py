"""A scripted agent: it deploys a broken branch, finds the cause in the tools' results, deploys the fix and reads the page."""

import asyncio
import os
import re
from pathlib import Path

from mcp import Client, StdioServerParameters
from mcp.client.stdio import stdio_client

SECRETS = ["planted-in-production", "planted-in-the-preview"]


def connect(mode, cwd=None):
    server = StdioServerParameters(command=os.environ["CLIENT"], args=["mcp"], env=dict(os.environ), cwd=cwd)
    return Client(stdio_client(server), mode=mode)


async def call(client, tool, fails=False, **arguments):
    result = await client.call_tool(tool, arguments)
    text = result.content[0].text
    assert result.is_error == fails, f"{tool}: {text}"
    assert len(text.encode()) < 8_500 and not any(secret in text for secret in SECRETS), f"{tool}: {text}"
    return text


async def fix(client):
    source = Path("server.py")
    source.write_text(source.read_text().replace("production", "fixed").replace("import http", "import no_such_module\nimport http"))
    failure = await call(client, "deploy_preview", fails=True, branch="fix")
    preview = re.search(r"The preview is the app ([\w-]+)", failure)[1]
    log = await call(client, "logs", app=preview)
    assert log.startswith("<untrusted-"), log
    module = re.search(r"No module named '(\w+)'", log)[1]
    assert module in failure, failure
    source.write_text(source.read_text().replace(f"import {module}\n", ""))
    await call(client, "deploy_preview", branch="fix")
    page = await call(client, "get_page", app=preview)
    assert "status: 200" in page and "\nfixed\n" in page, page
    return preview


async def look(client, preview):
    await call(client, "set_variable", app=preview, name="KEY", value=SECRETS[1])
    assert "[KEY]" in await call(client, "run", app=preview, command="echo $KEY")
    for app in ["site", preview]:
        assert "the key is [KEY]" in await call(client, "logs", app=app, grep="key")
        assert "KEY" in await call(client, "variables", app=app)
        for tool in ["status", "why", "history", "build_output", "metrics"]:
            await call(client, tool, app=app)
    assert preview in await call(client, "previews")
    last = await call(client, "run", app=preview, command="seq 2500")
    assert "\n2500\n" in last and "\n1\n2\n" in await call(client, "more", cursor=re.search(r"cursor (\S+)\.", last)[1])
    assert "stopped after 1 s" in await call(client, "run", fails=True, app=preview, command="sleep 600", timeout=1)
    await call(client, "set_variable", app=preview, name="KEY", value="a-later-value")
    assert "the key is [KEY]" in await call(client, "logs", app=preview, grep="key")
    await call(client, "rollback", app=preview)


async def main():
    async with connect("auto") as client:
        assert client.protocol_version == "2026-07-28"
        print(len((await client.list_tools()).model_dump_json(by_alias=True, exclude_none=True)), "bytes of tools")
        preview = await fix(client)
    async with connect("legacy") as client:
        assert client.protocol_version == "2025-11-25"
        await look(client, preview)
        assert "app-deploy" in await call(client, "rollback", fails=True, app="site")
        assert "not a preview" in await call(client, "run", fails=True, app="site", command="env")
        assert "not a directory within" in await call(client, "deploy_preview", fails=True, branch="x", directory="..")
        await call(client, "end_preview", preview="fix")
    async with connect("auto", cwd=Path.home()) as client:
        assert "has the home directory" in await call(client, "deploy_preview", fails=True, app="site", branch="x")


asyncio.run(main())
