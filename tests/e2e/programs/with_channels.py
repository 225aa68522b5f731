"""Django Channels' two Redis layers, with a sender and receivers at different nodes."""

import asyncio
import sys

from channels.exceptions import ChannelFull
from channels.layers import get_channel_layer
from django.conf import settings

BACKENDS = ["channels_redis.core.RedisChannelLayer", "channels_redis.pubsub.RedisPubSubChannelLayer"]
URLS = sys.argv[1:]
settings.configure(
    CHANNEL_LAYERS={
        backend + url: {"BACKEND": backend, "CONFIG": {"hosts": [url], "capacity": 3}}
        for backend in BACKENDS
        for url in URLS
    }
)


async def chat(sender, receiver):
    ann, bob = await receiver.new_channel(), await receiver.new_channel()
    for channel in (ann, bob):
        await receiver.group_add("room", channel)
    message = {"type": "chat.message", "data": bytes(range(256))}
    await sender.group_send("room", message)
    assert [await receiver.receive(channel) for channel in (ann, bob)] == [message, message]
    await receiver.group_discard("room", bob)
    await sender.group_send("room", {"type": "all"})
    await sender.send(bob, {"type": "direct"})
    assert [(await receiver.receive(channel))["type"] for channel in (ann, bob)] == ["all", "direct"]
    await sender.flush()
    await receiver.flush()


async def fill(layer):
    for _ in range(2):  # the second round fails unless `flush` has emptied the channel
        sent = 0
        try:
            while sent < 10:
                await layer.send("thumbnails", {"type": "resize"})
                sent += 1
        except ChannelFull:
            await layer.flush()
        assert sent == 3


for backend in BACKENDS:
    asyncio.run(chat(*(get_channel_layer(backend + url) for url in URLS)))
asyncio.run(fill(get_channel_layer(BACKENDS[0] + URLS[0])))
