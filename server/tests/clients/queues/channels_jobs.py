"""Workers of Django Channels, which answer to a group. Channels has no retries. See journal.py."""

import asyncio

import django
from channels.consumer import AsyncConsumer
from channels.exceptions import ChannelFull
from channels.layers import get_channel_layer
from channels.routing import ChannelNameRouter
from django.conf import settings
from django.core.management import call_command
from journal import PLAIN, ROLE, TIMEOUT_S, URL, perform

settings.configure(INSTALLED_APPS=["channels"], ASGI_APPLICATION="__main__.application", CHANNEL_LAYERS={
    "default": {
        "BACKEND": "channels_redis.core.RedisChannelLayer",
        # The default timeout of redis-py is no longer than a blocking pop of this layer.
        "CONFIG": {"hosts": [{"address": URL, "socket_timeout": TIMEOUT_S}], "channel_capacity": {"narrow": 1}},
    },
})
django.setup()


class Jobs(AsyncConsumer):
    async def job(self, message: dict[str, str]) -> None:
        await self.channel_layer.group_send("results", {"type": "result", "text": perform(message["name"])})


application = ChannelNameRouter({"jobs": Jobs.as_asgi()})


async def check() -> None:
    layer = get_channel_layer()
    members = [await layer.new_channel(), "listener"]
    for member in members:
        await layer.group_add("results", member)
    for name in PLAIN:
        await layer.send("jobs", {"type": "job", "name": name})
    for member in members:
        assert {(await layer.receive(member))["text"] for _ in PLAIN} == {name.upper() for name in PLAIN}
        await layer.group_discard("results", member)
    await layer.send("narrow", {"type": "first"})
    (refusal,) = await asyncio.gather(layer.send("narrow", {"type": "second"}), return_exceptions=True)
    assert isinstance(refusal, ChannelFull)
    await layer.flush()


if ROLE == "work":
    call_command("runworker", "jobs")
else:
    asyncio.run(asyncio.wait_for(check(), TIMEOUT_S))
