"""Starts notify, and tests it with programs that others wrote.

Apprise and curl send messages, and aiosmtpd and standardwebhooks receive them.
"""

import asyncio
import atexit
import email
import email.policy
import json
import queue
import secrets
import subprocess
import sys
import tempfile
import threading
import time
from datetime import datetime, timedelta, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from aiosmtpd.smtp import SMTP
from apprise import Apprise
from standardwebhooks import Webhook

PUSH_SECRET = "whsec_" + secrets.token_hex(16)
MAIL_SECRET = "whsec_" + secrets.token_hex(16)
webhooks = queue.Queue()
mails = queue.Queue()


class WebhookHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        message = Webhook(PUSH_SECRET).verify(body, dict(self.headers))
        webhooks.put(message | {"trace": self.headers["traceparent"]})
        self.send_response(204)
        self.end_headers()


class MailHandler:
    # The server refuses the first two mails with these temporary errors.
    refusals = ["451 4.3.0 Try again", "452 4.2.2 Mailbox full"]

    async def handle_RCPT(self, server, session, envelope, address, options):
        envelope.rcpt_tos.append(address)
        return "550 5.1.1 No such user" if address.startswith("nobody") else "250 OK"

    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        mails.put((envelope.rcpt_tos, mail))
        return self.refusals.pop() if self.refusals else "250 OK"


web = ThreadingHTTPServer(("127.0.0.1", 0), WebhookHandler)
loop = asyncio.new_event_loop()
smtp = loop.run_until_complete(
    loop.create_server(lambda: SMTP(MailHandler(), hostname="test"), "127.0.0.1", 0)
)
for serve in web.serve_forever, loop.run_forever:
    threading.Thread(target=serve, daemon=True).start()

providers = tempfile.NamedTemporaryFile("w")
providers.write(f"""
backoff = "1ms"
[[provider]]
name = "push"
channel = "push"
url = "http://127.0.0.1:{web.server_port}"
secret = "{PUSH_SECRET}"
timeout = "60s"
[[provider]]
name = "mail"
channel = "mail"
url = "smtp://127.0.0.1:{smtp.sockets[0].getsockname()[1]}"
from = "Shop <shop@example.com>"
secret = "{MAIL_SECRET}"
timeout = "60s"
""")
providers.flush()
options = ["--listen", "127.0.0.1:0", "--demo-password", "secret", "--providers", providers.name]
node = subprocess.Popen(sys.argv[1:] + options, stdout=subprocess.PIPE, text=True)
atexit.register(node.kill)
host = next(line for line in node.stdout if line.startswith("ready on")).split("//")[1].strip()


def curl(path, *arguments):
    return subprocess.check_output(
        ["curl", "-sS", "-u", "ada:secret", *arguments, host + path], text=True
    )


def has_state(delivery, state):
    deliveries = json.loads(curl("/people/bob/deliveries"))
    return any(entry["id"] == delivery and entry["state"] == state for entry in deliveries)


def wait_for_state(delivery, state):
    deadline = time.monotonic() + 60
    while not has_state(delivery, state):
        assert time.monotonic() < deadline, f"{delivery} is not {state}"
        time.sleep(0.1)


def send_shipped_mail(address, order):
    """Tells Bob at this address that an order has shipped, and returns the id of the mail."""
    curl("/people/bob/addresses", "-XPUT", "-d", json.dumps({"email": address}))
    event = {"type": "shipped", "person": "bob", "data": {"order": order}}
    return json.loads(curl("/events", "-d", json.dumps(event)))["id"] + "-mail"


def send_callback(delivery, state, provider="mail", secret=MAIL_SECRET, age=0):
    """Sends a signed callback that is `age` seconds old, and returns the response's status."""
    body = json.dumps({"id": delivery, "state": state})
    at = datetime.now(timezone.utc) - timedelta(seconds=age)
    headers = {
        "id": "7",
        "timestamp": int(at.timestamp()),
        "signature": Webhook(secret).sign("7", at, body),
    }
    headers = [f"-Hwebhook-{name}: {value}" for name, value in headers.items()]
    return int(curl(f"/callbacks/{provider}", *headers, "-d", body, "-w", "%{http_code}")[-3:])


# Apprise and curl publish with the protocol of ntfy.
assert not Apprise(f"ntfy://ada:wrong@{host}/bob").notify("no")
assert Apprise(f"ntfy://ada:secret@{host}/bob?priority=max&xtags=disk,warning&rto=60").notify(
    "Grüße", "Backup"
)
push = webhooks.get(timeout=60)
fields = [push[name] for name in ("to", "title", "text", "priority", "tags")]
assert fields == ["bob", "Backup", "Grüße", 5, ["disk", "warning"]], push

trace = f"00-{'a' * 32}-{'b' * 16}-01"
sent = json.loads(curl("/bob", "-H", "Title: Café", "-H", f"traceparent: {trace}", "-d", "Ready"))
assert webhooks.get(timeout=60)["trace"] == trace
wait_for_state(sent["id"] + "-app", "sent")
inbox = map(json.loads, curl("/bob/json?poll=1").splitlines())
assert ("Café", "Ready") in [(entry["title"], entry["message"]) for entry in inbox]

# The mail is refused twice, and all three attempts have the same message id. The order number tries
# to inject a header, a recipient, and the end of the mail, but it must remain plain text.
delivery = send_shipped_mail(
    "bob@example.com",
    "7 ü =?utf-8?b?QQ==?=\r\nBcc: eve@example.com\r\n\r\n.\r\nRCPT TO:<eve@example.com>\n.\nend",
)
for _ in range(3):
    recipients, mail = mails.get(timeout=60)
    assert recipients == ["bob@example.com"] and "bcc" not in mail, mail
    assert mail["message-id"] == f"<{delivery}@example.com>", mail
    assert mail["subject"].startswith("Your order 7 ü =?utf-8?b?QQ==?=  Bcc:"), mail
    assert mail["mime-version"] == "1.0" and delivery in mail["list-unsubscribe"], mail
    assert mail.get_content().strip().endswith("end is on its way to you."), mail
wait_for_state(send_shipped_mail("nobody@example.com", 8), "bounced")

# A provider reports what became of a mail with a callback. Callbacks with a wrong signature, an old
# timestamp, the wrong provider, or an invalid state are refused.
assert send_callback(delivery, "opened", secret=PUSH_SECRET) == 403
assert send_callback(delivery, "opened", age=600) == 403
assert send_callback(delivery, "opened", "push", PUSH_SECRET) == 404
assert send_callback(delivery, "queued") == 422
wait_for_state(delivery, "sent")
assert send_callback(delivery, "failed") == 200
wait_for_state(delivery, "failed")
for state in "delivered", "bounced", "opened", "clicked", "unsubscribed":
    assert send_callback(delivery, state) == send_callback(delivery, "delivered") == 200
    wait_for_state(delivery, state)
assert 'notify_deliveries_total{channel="mail",state="bounced"} 2' in curl("/metrics")
wait_for_state(send_shipped_mail("bob@example.com", 9), "stopped")
assert mails.empty()
print("passed")
