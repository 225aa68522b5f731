"""A Flask application whose three workers each embed a node, and share sessions and feature flags.

    python examples/flask_app.py 1 &
    python examples/flask_app.py 2 &
    python examples/flask_app.py 3 &
    curl -c jar -d name=Alice http://127.0.0.1:7201/login
    curl -b jar http://127.0.0.1:7202/
    redis-cli -p 7003 hset features shout true

There is no separate session server that could fail. Kill a worker, and its users stay logged in on the others.
"""

import secrets
import sys

from flask import Flask, Request, Response, request, session
from flask.json.tag import TaggedJSONSerializer
from flask.sessions import SecureCookieSession, SessionInterface, SessionMixin

import raftkv


class Session(SecureCookieSession):
    """A visitor's session, stored under the `key` in the cookie."""

    key = ""


class Sessions(SessionInterface):
    """Stores sessions in the cluster. Flask's serializer supports non-JSON values, such as the tuples of `flash`."""

    def __init__(self, node: raftkv.Node) -> None:
        self._kept, self._format = raftkv.ReplicatedDict(node, "sessions", str), TaggedJSONSerializer()

    def open_session(self, app: Flask, request: Request) -> Session:
        key = request.cookies.get(self.get_cookie_name(app), "")
        known = self._kept.get(key, consistent=True) if key else None  # another worker may have just written it
        found = Session(None if known is None else self._format.loads(known))
        found.key = key if known is not None else secrets.token_urlsafe()
        return found

    def save_session(self, app: Flask, session: SessionMixin, response: Response) -> None:
        if session.modified and isinstance(session, Session):
            stored = self._format.dumps(dict(session))
            self._kept.set(session.key, stored, ttl=app.permanent_session_lifetime)
            response.set_cookie(self.get_cookie_name(app), session.key, httponly=True, samesite="Lax")


def make_app(node: raftkv.Node) -> Flask:
    """Create the application of one worker."""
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
        return text.upper() if features.get("shout") else text  # a local read, with no network request

    return app


def main(number: int, base: int = 7001) -> None:
    """Run worker `number` of three. Client ports start at `base`, peer ports at +100 and HTTP ports at +200."""
    host, name, me = "127.0.0.1", f"n{number}", base + number - 1
    members = {f"n{other + 1}": f"{host}:{base + other + 100}" for other in range(3)}
    with raftkv.Node(f"worker-{number}", name=name, client=f"{host}:{me}", peer=members[name], cluster=members) as node:
        make_app(node).run(host, me + 200)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
