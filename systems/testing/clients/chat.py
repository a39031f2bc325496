"""Uses the chat with the client of Centrifugo. Ada loses her connection while Bob writes to another node."""

import asyncio
import sys
from urllib.request import Request, urlopen

from centrifuge import Client, ClientState, SubscriptionEventHandler

url, other_url, ada_token, bob_token, conversation = sys.argv[1:]
channel = f"chat:{conversation}"


class Recorder(SubscriptionEventHandler):
    def __init__(self):
        self.received, self.recovered = [], []

    async def on_subscribed(self, context):
        self.recovered.append(context.recovered)

    async def on_publication(self, context):
        self.received.append(context.pub.data)


async def connect(url, token, channel):
    address = url.replace("http", "ws", 1) + "/connection/websocket"
    client, recorder = Client(address, token=token, timeout=30, max_reconnect_delay=1), Recorder()
    await client.new_subscription(channel, events=recorder).subscribe()
    await client.connect()
    return client, recorder


async def say(client, text):
    await client.publish(channel, {"client_id": text, "text": text})


async def until(condition):
    while not condition():
        await asyncio.sleep(0.02)


async def main():
    bob, receipts = await connect(other_url, bob_token, f"receipts:{conversation}")
    await say(bob, "early")
    ada, chat = await connect(url, ada_token, channel)
    await until(lambda: {"delivered": 1, "read": 0} in receipts.received)

    urlopen(
        Request(f"{url}/demo/cut", method="POST", headers={"Authorization": f"Bearer {ada_token}"})
    )
    await until(lambda: ada.state == ClientState.CONNECTING)
    for text in "abbc":
        await say(bob, text)
    await say(ada, "back")
    await until(lambda: len(chat.received) >= 5)
    assert [data["text"] for data in chat.received] == ["early", "a", "b", "c", "back"], (
        chat.received
    )
    assert chat.recovered == [False, True], chat.recovered

    await ada.rpc("read", {"channel": channel, "offset": 4})
    await until(lambda: receipts.received[-1]["read"] == 4)
    history = await ada.history(channel, limit=2, reverse=True)
    assert [(message.offset, message.info.user) for message in history.publications] == [
        (5, "ada"),
        (4, "p0"),
    ]
    assert (await ada.presence(channel)).clients["ada"].user == "ada"
    await asyncio.gather(ada.disconnect(), bob.disconnect())
    print("passed")


asyncio.run(asyncio.wait_for(main(), 90))
