"""A mock of GitHub for one App. Each request and response of its API is checked against GitHub's published description.

Arguments: the description, the address, the directory with `cert.pem`, `key.pem` and the repository `app.git`, and the router.
`GET /state` returns the mismatches and the posted statuses; `POST /deliver` sends the webhook of a push.
"""

import base64
import copy
import hashlib
import hmac
import http.client
import http.server
import json
import re
import ssl
import sys
import traceback
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from openapi_schema_validator import OAS30Validator

DESCRIPTION = json.loads(Path(sys.argv[1]).read_text())
ADDRESS, DIRECTORY, ROUTER = sys.argv[2], Path(sys.argv[3]), sys.argv[4]
ORIGIN = f"https://{ADDRESS}:8443"
KEY = rsa.generate_private_key(65537, 2048)
NAMES = ["app", *(f"other{number}" for number in range(60))]
state = {"mismatches": [], "statuses": [], "manifest": None, "code": "c0de"}
tokens = {}


def resolve(node):
    while "$ref" in node:
        path, node = node["$ref"].split("/")[1:], DESCRIPTION
        for part in path:
            node = node[part]
    return node


def validate(value, schema):
    OAS30Validator({**schema, "components": DESCRIPTION["components"]}).validate(value)


def operation(method, path):
    """The route with the fewest parameters that matches, and its description."""
    routes = sorted(DESCRIPTION["paths"], key=lambda route: route.count("{"))
    route = next(one for one in routes if method in DESCRIPTION["paths"][one] and re.fullmatch(re.sub(r"\{[^}]+\}", "[^/]+", one), path))
    return route, DESCRIPTION["paths"][route][method]


def respond(route, path, query, body, example, token):
    """The published example with this mock's values, or None for the status 404."""
    if route == "/app-manifests/{code}/conversions":
        if path.split("/")[2] != state.pop("code", None):
            return None
        pem = KEY.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
        return {**example, "id": 7, "name": state["manifest"]["name"], "html_url": f"{ORIGIN}/apps/slipway", "pem": pem.decode(), "webhook_secret": "hook"}
    if route.startswith("/app/") or route.endswith("/installation"):
        claims = jwt.decode(token, KEY.public_key(), ["RS256"], options={"verify_iss": False})
        assert str(claims["iss"]) == "7" and claims["exp"] - claims["iat"] <= 600, claims
        if route.endswith("/access_tokens"):
            tokens[f"ghs_{len(tokens)}"] = body
            return {"token": list(tokens)[-1], "expires_at": example["expires_at"]}
        return None if route.startswith("/repos/") and path.split("/")[3] not in NAMES else example
    if route == "/installation/repositories":
        assert tokens[token] == {"permissions": {"metadata": "read"}}
        size, page = int(query["per_page"][0]), int(query["page"][0])
        listed = [{**example["repositories"][0], "clone_url": f"{ORIGIN}/team/{name}.git"} for name in NAMES]
        return {"total_count": len(NAMES), "repositories": listed[(page - 1) * size : page * size]}
    assert tokens[token] == {"repositories": [path.split("/")[3]]}, "the token is not for this repository alone"
    if route.endswith("/statuses/{sha}"):
        assert state["manifest"]["default_permissions"]["statuses"] == "write"
        state["statuses"].append(body["state"])
    return example


class Handler(http.server.BaseHTTPRequestHandler):
    def send(self, status, body=b"", headers=()):
        self.send_response(status)
        for name, value in [("Content-Length", str(len(body))), *headers]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def api(self, path, query, body):
        route, described = operation(self.command.lower(), path)
        assert self.headers["User-Agent"] and set(query) <= {resolve(one)["name"] for one in described.get("parameters", [])}, query
        body = json.loads(body) if body else None
        if body is not None:
            validate(body, described["requestBody"]["content"]["application/json"]["schema"])
        status = next(status for status in described["responses"] if status.startswith("2"))
        content = resolve(described["responses"][status])["content"]["application/json"]
        example = copy.deepcopy(resolve(next(iter(content["examples"].values())))["value"])
        response = respond(route, path, query, body, example, self.headers.get("Authorization", "").removeprefix("Bearer "))
        if response is None:
            assert "404" in described["responses"]
            return self.send(404, b'{"message": "Not Found"}')
        # Some published examples do not fit their own schemas.
        if response is not example:
            validate(response, content["schema"])
        return self.send(int(status), json.dumps(response).encode())

    def register(self, query, body):
        manifest = state["manifest"] = json.loads(parse_qs(body.decode())["manifest"][0])
        permissions = DESCRIPTION["components"]["schemas"]["app-permissions"]
        validate(manifest["default_permissions"], {**permissions, "additionalProperties": False})
        assert len(manifest["name"]) <= 34 and "push" in manifest["default_events"]
        self.send(302, headers=[("Location", f"{manifest['redirect_url']}?code={state['code']}&state={query['state'][0]}")])

    def git(self, path):
        login = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
        if tokens.get(login.removeprefix("x-access-token:")) != {"repositories": ["app"]}:
            return self.send(401, headers=[("WWW-Authenticate", 'Basic realm="git"')])
        file = DIRECTORY / path.removeprefix("/team/")
        return self.send(200, file.read_bytes()) if file.is_file() else self.send(404)

    def deliver(self, secret):
        url, payload = urlsplit(state["manifest"]["hook_attributes"]["url"]), b'{"repository": {"full_name": "team/app"}}'
        signature = "sha256=" + hmac.new(secret, payload, hashlib.sha256).hexdigest()
        router = http.client.HTTPConnection(ROUTER, timeout=30)
        router.request("POST", url.path, payload, {"Host": url.netloc, "X-GitHub-Event": "push", "X-Hub-Signature-256": signature})
        self.send(200, str(router.getresponse().status).encode())

    def do_GET(self):
        url, body = urlsplit(self.path), self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            if url.path.startswith("/api/v3/"):
                self.api(url.path.removeprefix("/api/v3"), parse_qs(url.query), body)
            elif url.path == "/organizations/team/settings/apps/new":
                self.register(parse_qs(url.query), body)
            elif url.path.startswith("/team/app.git/"):
                self.git(url.path)
            elif url.path == "/deliver":
                self.deliver(body)
            else:
                self.send(200 if url.path == "/state" else 404, json.dumps(state).encode())
        except (ConnectionError, ssl.SSLError):
            # git cancels the requests that it no longer needs.
            pass
        except Exception:  # noqa: BLE001 - Any error fails the test.
            state["mismatches"].append(f"{self.command} {self.path}: {traceback.format_exc()[:1500]}")
            self.send(500)

    do_POST = do_PATCH = do_GET


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(DIRECTORY / "cert.pem", DIRECTORY / "key.pem")
server = http.server.ThreadingHTTPServer((ADDRESS, 8443), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
