"""A real etcd, asked through its JSON gateway. Replies are translated to the shapes of the RAFTKV.REGISTRY commands.

A range is a pair (start, end). As in raftkv, an empty end means no upper bound, which etcd spells as a zero byte.
"""

import http.client
import json
from base64 import b64decode, b64encode

from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.servers import HOST

TIMEOUT_SECONDS = 45.0
RELATIONS = {"=": "EQUAL", "!=": "NOT_EQUAL", "<": "LESS", ">": "GREATER"}
OPERANDS = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}


class SingleEtcd(Etcd):
    """One etcd server, which elects itself quickly."""

    count = 1

    def command(self, node):
        return [*super().command(node), "--election-timeout", "100", "--heartbeat-interval", "10"]


class EtcdError(Exception):
    """etcd refused a request."""


def _text(data):
    return b64encode(data).decode()


def _range(start, end):
    if end == start + b"\0" and start:
        return {"key": _text(start)}
    return {"key": _text(start or b"\0"), "range_end": _text(end or b"\0")}


def _put(key, value, lease):
    return {"key": _text(key), "value": _text(value), "lease": lease}


def _comparison(key, target, relation, operand):
    compared = {"value": _text(operand)} if target == "VALUE" else {OPERANDS[target]: operand}
    return {"key": _text(key), "target": target, "result": RELATIONS[relation], **compared}


def _operation(name, *arguments):
    if name == "PUT":
        return {"request_put": _put(*arguments)}
    return {"request_range" if name == "RANGE" else "request_delete_range": _range(*arguments)}


def _revision(reply):
    return int(reply["header"]["revision"])


def _entry(pair):
    numbers = (int(pair.get(field, 0)) for field in ("create_revision", "mod_revision", "version", "lease"))
    return [b64decode(pair["key"]), b64decode(pair.get("value", "")), *numbers]


def _page(reply):
    return [int(reply.get("more", False)), [_entry(pair) for pair in reply.get("kvs", [])]]


def _result(response):
    [(kind, reply)] = response.items()
    return 1 if kind == "response_put" else _page(reply) if kind == "response_range" else int(reply.get("deleted", 0))


class Gateway:
    """One connection. After `watch`, it serves only that watch."""

    def __init__(self, port):
        self._connection = http.client.HTTPConnection(HOST, port, timeout=TIMEOUT_SECONDS)
        self._stream = None

    def close(self):
        self._connection.close()

    def _post(self, path, body):
        self._connection.request("POST", f"/v3/{path}", json.dumps(body))
        return self._connection.getresponse()

    def _ask(self, path, body):
        reply = json.load(self._post(path, body))
        if "code" in reply:
            raise EtcdError(reply["message"])
        return reply

    def grant(self, lease, ttl_s):
        self._ask("lease/grant", {"ID": lease, "TTL": ttl_s})

    def revoke(self, lease):
        """1 if the lease existed, else 0. etcd reports the second case as an error."""
        try:
            self._ask("lease/revoke", {"ID": lease})
        except EtcdError as error:
            if "lease not found" not in str(error):
                raise
            return 0
        return 1

    def put(self, key, value, lease):
        return _revision(self._ask("kv/put", _put(key, value, lease)))

    def delete(self, start, end):
        reply = self._ask("kv/deleterange", _range(start, end))
        return [_revision(reply), int(reply.get("deleted", 0))]

    def range(self, start, end, limit):
        reply = self._ask("kv/range", {**_range(start, end), "limit": limit})
        return [_revision(reply), *_page(reply)]

    def transaction(self, conditions, then, otherwise):
        body = {
            "compare": [_comparison(*each) for each in conditions],
            "success": [_operation(*each) for each in then],
            "failure": [_operation(*each) for each in otherwise],
        }
        reply = self._ask("kv/txn", body)
        return [_revision(reply), int(reply.get("succeeded", False)), list(map(_result, reply.get("responses", [])))]

    def watch(self, start, end, since):
        self._stream = self._post("watch", {"create_request": {**_range(start, end), "start_revision": since + 1}})
        assert json.loads(self._stream.readline())["result"]["created"]

    def events_until(self, revision):
        """The watch's events up to `revision`, which must have one."""
        events = []
        while not events or events[-1][3] < revision:
            for event in json.loads(self._stream.readline())["result"].get("events", []):
                events.append(_entry(event["kv"]))
                assert (event.get("type") == "DELETE") == (events[-1][4] == 0)
        return [event for event in events if event[3] <= revision]
