"""Fuzzes `lua/unread_calls.lua`: a script does the same whether or not its calls are rewritten.

An input is Lua source, in which each byte from 128 on stands for one of `_PIECES`. So many mutations still compile.
"""

import re
from functools import cache

from raftkv.kv.replies import Failure
from raftkv.kv.scripts.interpreter import ScriptAborted
from raftkv.kv.stored_scripts.script_cache import sha1_of
from raftkv.server.lua.process import LuaProcess
from tests.fuzz.checks import expect
from tests.fuzz.target import Target

_PROLOGUE = b"local n, s = 0, '' local call = redis.call; "
_PIECES = (
    *(b" redis.call('rpush', 'l', n) ", b" call('rpush', 'l', #'(') ", b" redis.pcall('incr', 'l') ") * 4,
    *(b" redis.call('incr', 'l') ", b" call('nosuch') ", b" call('rpush', 'l', s) ", b" n = n + 1 ", b" call(n) "),
    *(b" n = ", b" s = ", b" return ", b" local call ", b" local ", b" call = ", b" redis.call ", b" pcall ", b" not "),
    *(
        b"\n",
        b"\r\n",
        b"\n\r",
        b" do ",
        b" end ",
        b" if n then ",
        b" else ",
        b" function() ",
        b" 1. ",
        b" .5 ",
        b" ... ",
    ),
    *(b"--", b"--[[", b"]]", b"[=[", b"]=]", b"'", b'"', b"\\", b"{", b"}", b"(", b")", b";", b",", b".ok", b" .. "),
)
_REWRITTEN, _AS_IT_IS = b"\n--\n", b"\n--\r"
"""Two endings with the same meaning. A source with a lone CR is never rewritten."""


@cache
def _process():
    return LuaProcess("n1", 20_000, 64 << 20)


class _Calls(list):
    """Notes each request. INCR and unknown commands fail, and the others reply with their number."""

    def call(self, request):
        self.append(request)
        return len(self) if request[0] in (b"rpush", b"llen") else Failure("ERR", "failed")


def _outcome(source):
    """Return the reply and the calls of a script as text, without its SHA1 and the addresses of its values."""
    lua, sha, calls = _process(), sha1_of(source), _Calls()
    lua.begin_command()
    reply = lua.compile(sha, lambda: source) or lua.run(sha, [], [], 0, calls)
    return re.sub(r"0x[0-9a-f]+", "", repr((reply, calls)).replace(sha.decode(), ""))


def run(data: bytes) -> None:
    """Check that the rewriting keeps the Lua process, and changes neither the reply nor the calls."""
    source = _PROLOGUE + b"".join(_PIECES[byte % len(_PIECES)] if byte > 127 else bytes([byte]) for byte in data)
    try:
        expected = _outcome(source + _AS_IT_IS)
    except ScriptAborted:  # it is endless
        return
    found = _outcome(source + _REWRITTEN)
    expect(found == expected, f"{source!r} gives {expected} as it is, and {found} when it is rewritten")


def seeds() -> list[bytes]:
    """Return scripts with every kind of token, and calls that are statements or only look like them."""
    piece = {_PIECES[byte % len(_PIECES)]: bytes([byte]) for byte in range(128, 256)}
    push, fail = piece[_PIECES[0]], piece[b" redis.call('incr', 'l') "]
    return [
        push * 3 + b"\n" + fail + push,
        b"".join(piece[each] for each in _PIECES[:3]) * 4,
        b"--[==[ ]] call( ]==] -- ' (\n" + push + b's = [[ call(1) ]] .. "\\" call(\\\\" .. \'\\\n\'' + push + fail,
        b"local t = {1;" + push + b"} n =" + push + b"if n then" + push + b"end return t, call('llen', 'l')",
        b"call('rpush', 'l', 1, (function(a)" + push + b"end)())\r\n" + push + b"; call('llen', 'l').x = 1",
    ]


TARGET = Target("unread_calls", run, seeds, max_bytes=512)
