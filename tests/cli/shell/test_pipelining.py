"""`raftkv shell < file` pipelines simple commands, and reports what became of each line."""

import io

from click.testing import CliRunner

from raftkv_cli.main import main
from raftkv_cli.shell.batches import MAX_BATCH_BYTES, batches_of
from raftkv_cli.shell.script import steps_of
from tests.cli.fake_cluster import answering


def run(script):
    replies = {b"bad": b"-ERR no\r\n", b"lost": b"-FORGOTTEN reply\r\n"}
    with answering(lambda request: replies.get(request[-1], b"+OK\r\n")) as node:
        return CliRunner().invoke(main, ["shell", "--server", node.address], input="PING\n" + script)


def test_only_simple_commands_of_one_kind_share_a_batch():
    """Batches are bounded in lines and in bytes."""
    script = b"set a 1\n" * 300 + b"GET a\nTTL a\nSELECT 1\nKEYS *\n" + b"SET a %b\n" % (b"x" * MAX_BATCH_BYTES) * 2
    assert [len(batch) for batch in batches_of(steps_of(io.BytesIO(script)))] == [256, 44, 2, 1, 1, 1, 1]


def test_errors_name_their_lines():
    """The lines before malformed input still run."""
    result = run("SET a 1\nSET a bad\nSET a 2\n*x\nSET a 3\n")
    assert (result.exit_code, result.stdout) == (1, "OK\n" * 3)
    assert "line 3: (error)" in result.stderr
    assert "line 5: malformed" in result.stderr


def test_an_unknown_outcome_names_the_lines_that_were_sent():
    """No later batch is sent."""
    result = run("SET a 1\nSET a lost\nSET a 2\nGET a\n")
    assert (result.exit_code, result.stdout) == (3, "OK\n" * 2)
    assert "line 3:" in result.stderr
    assert "after line 4 were not sent" in result.stderr
