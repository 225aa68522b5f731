"""Fuzzes the reader of list-append histories in EDN, and the checker behind it."""

from raftkv_cli.chaos.append.checker import check
from raftkv_cli.chaos.append.edn import Malformed
from raftkv_cli.chaos.append.history import Transaction, parse_transactions
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target


def _parsed(text: str) -> list[Transaction] | None:
    try:
        return parse_transactions(text)
    except Malformed as error:
        expect(1 <= error.line <= text.count("\n") + 1, "the error names a line that the file does not have")
        return None


def run(data: bytes) -> None:
    """Check that any text gets an error with its line or a printable verdict, and that an unfinished entry is noticed."""
    text = data.decode(errors="surrogateescape")
    size = len(data)
    transactions = bounded(data, lambda: _parsed(text), steps=1000 + 50 * size, peak_bytes=(64 << 10) + 500 * size)
    if transactions is None:
        return
    verdict = check(transactions)
    expect(verdict.ok != bool(verdict.anomalies), "the verdict does not match the anomalies")
    lines = [line for anomaly in verdict.anomalies for line in anomaly.transactions + anomaly.explanation]
    expect(not any(byte < 32 for byte in "".join(lines).encode()), "a finding has a control character")
    expect(_parsed(text + "\n{:type :invoke") is None, "a file that is cut off was accepted")


def seeds() -> list[bytes]:
    """Return both layouts, with every kind of token, every outcome and some anomalies."""
    return [
        (
            b'{:type :invoke, :process 0, :f :txn, :value [[:append 1 1] [:append 1 2]], :time 5, :node "n\\"1"}\n'
            b"{:type :ok, :process 0, :f :txn, :value [[:append 1 1] [:append 1 2]], :time 6}\n"
            b'{:type :info, :process :nemesis, :f :kill, :value {"n1" #{1.5 \\a ##Inf}}} ; comment\n'
            b"{:type :invoke, :process 1, :value [[:r 1 nil]]}\n{:type :ok, :process 1, :value [[:r 1 [1 2]]]}\n"
            b"{:type :invoke, :process 1, :value [[:r 1 nil]]}\n{:type :ok, :process 1, :value [[:r 1 nil]]}\n"
        ),
        (
            b'[#my.Op{:type :invoke :process 0 :value [[:append :x "\x1b"] [:r :y nil]]} #_ (1 2)\n'
            b" {:type :invoke :process 1 :value [[:append :y 3N]]} {:type :fail :process 1} {:type :info :process 0}\n"
            b" {:type :invoke :process 2 :value [[:r :x nil] [:r :y nil]]}\n"
            b' {:type :ok :process 2 :value [[:r :x ("\x1b" "\x1b")] [:r :y [3]]]}]'
        ),
    ]


TARGET = Target("edn_histories", run, seeds)
