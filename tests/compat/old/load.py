"""Load from the release's Python client, until standard input ends. Prints one line of JSON for each round."""

import itertools
import json
import sys
import threading

import raftkv

_PAUSE_S = 0.02


def error_of(client, *request):
    """The error that a request is expected to get."""
    try:
        return f"no error: {client.execute(*request)}"
    except raftkv.ReplyError as error:
        return str(error)


def one_round(client, number):
    """Writes that succeed, expire and fail. Any other error ends the program."""
    assert client.rpush("numbers", number) == number
    with client.transaction() as transaction:
        transaction.incr_by("count", 1)
        transaction.hset("hash", number % 7, number)
    assert transaction.results[0] == number
    client.execute("SET", f"brief:{number}", 1, "PX", 100)
    client.execute("XADD", "stream", "MAXLEN", 5, "*", "number", number)
    errors = [
        error_of(client, "INCR", "text"),
        error_of(client, "LPUSH", "text", 1),
        error_of(client, "RESTORE", "new", 0, "x"),
    ]
    assert client.get("count") == b"%d" % number
    return {"number": number, "errors": errors}


def main(url):
    """Run rounds, numbered from 1."""
    ended = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
    with raftkv.connect(url, timeout=60) as client:
        client.set("text", "not a number")
        for number in itertools.count(1):
            sys.stdout.write(json.dumps(one_round(client, number)) + "\n")
            sys.stdout.flush()
            if ended.wait(_PAUSE_S):
                return


if __name__ == "__main__":
    main(sys.argv[1])
