"""Uses the chat with Centrifugo's Python client.

Ada loses her connection while Bob sends messages through another node.
"""

import asyncio
import sys
from urllib.request import Request, urlopen

from centrifuge import Client, ClientState, SubscriptionEventHandler

url, other_url, ada_token, bob_token, conversation = sys.argv[1:]
channel = f"chat:{conversation}"


class Recorder(SubscriptionEventHandler):
    def __init__(self):
        self.received = []
        self.recovered = []

    async def on_subscribed(self, context):
        self.recovered.append(context.recovered)

    async def on_publication(self, context):
        self.received.append(context.pub.data)


async def connect(url, token, channel):
    address = url.replace("http", "ws", 1) + "/connection/websocket"
    client = Client(address, token=token, timeout=30, max_reconnect_delay=1)
    recorder = Recorder()
    await client.new_subscription(channel, events=recorder).subscribe()
    await client.connect()
    return client, recorder


async def send_message(client, text):
    await client.publish(channel, {"client_id": text, "text": text})


async def wait_until(condition):
    while not condition():
        await asyncio.sleep(0.02)


async def main():
    bob, receipts = await connect(other_url, bob_token, f"receipts:{conversation}")
    await send_message(bob, "early")
    ada, chat = await connect(url, ada_token, channel)
    await wait_until(lambda: {"delivered": 1, "read": 0} in receipts.received)

    urlopen(
        Request(f"{url}/demo/cut", method="POST", headers={"Authorization": f"Bearer {ada_token}"})
    )
    await wait_until(lambda: ada.state == ClientState.CONNECTING)

    # "b" is sent twice with the same `client_id`, so the server must store it only once.
    for text in "abbc":
        await send_message(bob, text)
    await send_message(ada, "back")
    await wait_until(lambda: len(chat.received) >= 5)
    texts = [data["text"] for data in chat.received]
    assert texts == ["early", "a", "b", "c", "back"], chat.received
    assert chat.recovered == [False, True], chat.recovered

    await ada.rpc("read", {"channel": channel, "offset": 4})
    await wait_until(lambda: receipts.received[-1]["read"] == 4)
    history = await ada.history(channel, limit=2, reverse=True)
    assert [(message.offset, message.info.user) for message in history.publications] == [
        (5, "ada"),
        (4, "p0"),
    ]
    assert (await ada.presence(channel)).clients["ada"].user == "ada"
    await asyncio.gather(ada.disconnect(), bob.disconnect())
    print("passed")


asyncio.run(asyncio.wait_for(main(), 90))
