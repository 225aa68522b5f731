"""A small file of each format. The RDB files were saved by the servers that they are named after."""

import io
from pathlib import Path

from raftkv.admin.transfer.checked_file import CheckedFile
from raftkv.admin.transfer.formats import read_items
from raftkv.kv.rdb.format import encode_length

RDB_FILES = sorted(Path(__file__).parent.glob("*.rdb"))
_ZIPMAP = b"\x02\x01f\x01\x02v--\x01g\xfe\x2c\x01\x00\x00\x00" + b"x" * 300 + b"\xff"
OLD_RDB = b"REDIS0003\x09\x01h%b%b\x03\x01z\x03\x01a\x031.5\x01b\xfe\x01c\xff\xff" % (
    encode_length(len(_ZIPMAP)),
    _ZIPMAP,
)
TEXTS = {
    "jsonl": """{"raftkv_export":"begin","version":1}
{"key":"app/name","type":"string","value":"Zoë"}
{"key":"empty","type":"string","value":""}
{"key":{"base64":"/w=="},"type":"list","value":["a"],"db":2,"more":true}
{"key":{"base64":"/w=="},"type":"list","value":["b"],"db":2}
{"key":"h","type":"hash","value":{"f":"1"},"fields_expire_at_ms":{"f":4102444800000}}
{"key":"z","type":"zset","value":[["a",0.1],["b","inf"]],"expires_at_ms":4102444800000}
{"key":"s","type":"stream","value":[["1-1",["f","v"]]],"stream":{"last_id":"2-0","max_deleted_id":"2-0",\
"entries_added":2,"groups":[{"name":"g","last_id":"1-1","entries_read":1,\
"consumers":[{"name":"c","seen_at_ms":5,"pending":[["1-1",5,1]]}]}]}}
{"raftkv_export":"end"}
""",
    "json": '{\n"app/name": "Zoë",\n"empty": "",\n"n": 12345678901234567890.10,\n"o": {"a": [true, null]}\n}\n',
    "consul": '[\n{"key": "app/name", "flags": 0, "value": "Wm/Dqw=="},\n{"key": "empty", "flags": 7, "value": ""}\n]\n',
    "etcd": '{"header":{"cluster_id":14841639068965178418,"member_id":1,"revision":3,"raft_term":2},"kvs":['
    '{"key":"YXBwL25hbWU=","create_revision":2,"mod_revision":2,"version":1,"value":"Wm/Dqw=="},'
    '{"key":"ZW1wdHk=","create_revision":3,"mod_revision":3,"version":1,"lease":7}],"count":2}\n',
}


def records_in(data, form=None, **options):
    """Check the file `data`, and return its records."""
    checked = CheckedFile(io.BytesIO(), **options)
    checked.fill(read_items(io.BytesIO(data), form), lambda: None)
    return sorted((record for batch in checked.batches() for record in batch), key=lambda record: record.line)
