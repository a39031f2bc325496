"""Starts notify with providers behind TLS.

Only the providers with a trusted certificate for their address are allowed to get a message.
"""

import asyncio
import atexit
import json
import os
import queue
import secrets
import ssl
import subprocess
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from aiosmtpd.smtp import SMTP, AuthResult

temporary = tempfile.TemporaryDirectory()
folder = Path(temporary.name)
received = queue.Queue()
loop = asyncio.new_event_loop()


def create_certificate(name, address):
    key = folder / f"{name}.key"
    public = folder / f"{name}.pem"
    command = f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes
        -subj /CN={name} -addext subjectAltName=IP:{address}
        -addext basicConstraints=critical,CA:FALSE"""
    subprocess.run(
        [*command.split(), "-keyout", key, "-out", public], check=True, capture_output=True
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(public, key)
    return context


def start_https_provider(name, context):
    class WebhookHandler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["content-length"]))
            received.put(name)
            self.send_response(204)
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", 0), WebhookHandler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return name, f"https://127.0.0.1:{server.server_port}"


def start_smtp_provider(name, tls=None, starttls=None):
    class MailHandler:
        async def handle_DATA(self, server, session, envelope):
            received.put(name if session.authenticated else "no password")
            return "451 4.3.0 Ask the next provider"

    def check_password(server, session, envelope, mechanism, login):
        return AuthResult(success=login == (b"shop", b"p@ss"), handled=False)

    def create_session():
        return SMTP(
            MailHandler(),
            hostname="test",
            tls_context=starttls,
            authenticator=check_password,
            auth_require_tls=False,
        )

    server = loop.run_until_complete(loop.create_server(create_session, "127.0.0.1", 0, ssl=tls))
    address = f"shop:p%40ss@127.0.0.1:{server.sockets[0].getsockname()[1]}"
    return name, f"smtps://{address}" if tls else f"smtp://{address}?tls=required"


# The certificate "unknown" is not trusted, and "other" is trusted but names another address. The
# mail servers answer with a temporary error, so notify tries all providers in this order.
providers = [start_smtp_provider("plain")]
for name, address in ("unknown", "127.0.0.1"), ("other", "192.0.2.1"), ("good", "127.0.0.1"):
    context = create_certificate(name, address)
    providers += (
        start_smtp_provider(f"{name}-smtps", tls=context),
        start_smtp_provider(f"{name}-starttls", starttls=context),
        start_https_provider(f"{name}-https", context),
    )
threading.Thread(target=loop.run_forever, daemon=True).start()
(folder / "trusted.pem").write_text(
    (folder / "other.pem").read_text() + (folder / "good.pem").read_text()
)
(folder / "providers.toml").write_text(
    "".join(
        f"""
[[provider]]
name = "{name}"
channel = "mail"
url = "{url}"
from = "shop@example.com"
secret = "whsec_{secrets.token_hex(16)}"
timeout = "60s"
"""
        for name, url in providers
    )
)

options = [
    "--listen",
    "127.0.0.1:0",
    "--demo-password",
    "secret",
    "--providers",
    folder / "providers.toml",
]
environment = os.environ | {"SSL_CERT_FILE": str(folder / "trusted.pem")}
node = subprocess.Popen(sys.argv[1:] + options, stdout=subprocess.PIPE, text=True, env=environment)
atexit.register(node.kill)
url = next(line for line in node.stdout if line.startswith("ready on")).split()[-1]


def curl(path, *arguments):
    return subprocess.check_output(["curl", "-fsS", "-u", "ada:secret", *arguments, url + path])


curl("/people/bob/addresses", "-XPUT", "-d", '{"email": "bob@example.com"}')
curl("/events", "-d", '{"type": "shipped", "person": "bob", "data": {"order": 7}}')
for expected in "good-smtps", "good-starttls", "good-https":
    name = received.get(timeout=60)
    assert name == expected, name
for provider in json.loads(curl("/providers")):
    if provider["name"].startswith(("unknown", "other")):
        assert "certificate" in provider["last_error"], provider
print("passed")
