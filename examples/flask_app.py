"""A Flask application in three workers, each with a node: a session goes on at any worker, and a feature is switched for all at once.

    python examples/flask_app.py 1 &
    python examples/flask_app.py 2 &
    python examples/flask_app.py 3 &
    curl -c jar -d name=Alice http://127.0.0.1:7201/login
    curl -b jar http://127.0.0.1:7202/
    redis-cli -p 7003 hset features shout true

There is no server for sessions beside them that could fail. Kill a worker, and those it served are still logged in at the others.
"""

from __future__ import annotations

import secrets
import sys

from flask import Flask, Request, Response, request, session
from flask.json.tag import TaggedJSONSerializer
from flask.sessions import SecureCookieSession, SessionInterface, SessionMixin

import raftkv


class Session(SecureCookieSession):
    """What is known of a visitor, under the `key` that his cookie has."""

    key = ""


class Sessions(SessionInterface):
    """Keeps them in the cluster, as Flask writes them into cookies: they may hold what JSON has not, such as the tuples of `flash`."""

    def __init__(self, node: raftkv.Node) -> None:
        self._kept, self._format = raftkv.ReplicatedDict(node, "sessions", str), TaggedJSONSerializer()

    def open_session(self, app: Flask, request: Request) -> Session:
        key = request.cookies.get(self.get_cookie_name(app), "")
        known = self._kept.get(key, consistent=True) if key else None  # another worker may have written it just now
        found = Session(None if known is None else self._format.loads(known))
        found.key = key if known is not None else secrets.token_urlsafe()
        return found

    def save_session(self, app: Flask, session: SessionMixin, response: Response) -> None:
        if session.modified and isinstance(session, Session):
            stored = self._format.dumps(dict(session))
            self._kept.set(session.key, stored, ttl=app.permanent_session_lifetime.total_seconds())
            response.set_cookie(self.get_cookie_name(app), session.key, httponly=True, samesite="Lax")


def make_app(node: raftkv.Node) -> Flask:
    """The application of one worker."""
    app = Flask(__name__)
    app.session_interface = Sessions(node)
    features = raftkv.ReplicatedDict(node, "features", bool)

    @app.post("/login")
    def login() -> str:
        session["name"] = request.form["name"]
        return "welcome\n"

    @app.get("/")
    def greet() -> str:
        text = f"hello {session.get('name', 'stranger')}\n"
        return text.upper() if features.get("shout") else text  # read from this worker's node: no request to anybody

    return app


def main(number: int, base: int = 7001) -> None:
    """Run worker `number` of three. Clients find the nodes from port `base` on, they each other 100 above, and browsers 200 above."""
    host, me = "127.0.0.1", base + number - 1
    members = {f"n{other + 1}": f"{host}:{base + other + 100}" for other in range(3)}
    name, client = f"n{number}", f"{host}:{me}"
    with raftkv.Node(f"worker-{number}", name=name, client=client, peer=members[name], cluster=members) as node:
        make_app(node).run(host, me + 200)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
