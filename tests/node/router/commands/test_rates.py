"""The `instantaneous_` fields of INFO."""

from msgspec import structs

from tests.node.router.harness import RouterHarness


def rates_after_a_second(harness, commands, received_bytes):
    """Let a second with this much traffic pass, and return the three rates. INFO is one of the commands."""
    harness.do(*["PING"] * (commands - 1))
    received_bytes += harness.facts.net_input_bytes
    harness.facts = structs.replace(
        harness.facts,
        monotonic_ms=harness.now_ms + 1000,
        net_input_bytes=received_bytes,
        net_output_bytes=2 * received_bytes,
    )
    harness.pass_time(1000)
    lines = harness.do("INFO stats")[0].text.decode().splitlines()
    return [line.partition(":")[2] for line in lines if line.startswith("instantaneous_")]


def test_rates_follow_the_recent_traffic():
    """They forget a burst, and CONFIG RESETSTAT does not make them negative."""
    harness = RouterHarness()
    rates_after_a_second(harness, 1, 0)
    assert rates_after_a_second(harness, 40, 1536) == ["40", "1.50", "3.00"]
    harness.do("CONFIG RESETSTAT")
    assert rates_after_a_second(harness, 1, 0) == ["2", "0.00", "0.00"]
