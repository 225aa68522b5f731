"""A web program for uvicorn, written for PySyncObj. It sets no password, and keeps files only if `FILES` names them."""

import asyncio
import json
import os

from pysyncobj import SyncObj, SyncObjConf, replicated


class Guestbook(SyncObj):
    def __init__(self):
        own, *others = os.environ["NODES"].split()
        files = os.environ.get("FILES")
        conf = SyncObjConf(journalFile=f"{files}.journal", fullDumpFile=f"{files}.dump") if files else SyncObjConf()
        super().__init__(own, others, conf)
        self.names = []

    @replicated
    def sign(self, name):
        self.names.append(name)


def create_app():
    book = Guestbook()

    async def app(scope, receive, send):
        if scope["method"] == "POST":
            await asyncio.to_thread(book.sign, scope["path"][1:], sync=True, timeout=50)
        page = {
            "names": book.names,
            "ready": book.isReady(),
            "leads": book._isLeader(),
            "revision": book.getStatus()["revision"],
        }
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": json.dumps(page).encode()})

    return app
