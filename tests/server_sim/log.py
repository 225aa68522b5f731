"""The merged log of all nodes, clients and commands, with virtual times."""

import logging
import traceback

import structlog

from tests.server_sim.world.scheduler import SCHEDULER, current_process

lines = []


def note(name, text):
    lines.append(f"{SCHEDULER.now_s:10.6f} {name:8} {text}")


def _record(logger, level, event):
    process, name = current_process(), event.pop("event")
    if error := event.pop("exc_info", None):
        event["traceback"] = "".join(traceback.format_exception(error))
    event.pop("node", None)
    note(process.name, " ".join([level, name, *(f"{key}={value}" for key, value in event.items())]))
    if on_event := getattr(process, "on_event", None):
        on_event(name, event)
    raise structlog.DropEvent


def capture_events():
    """Send the nodes' events here, and to the method `on_event` of their process."""
    structlog.configure([_record], wrapper_class=structlog.make_filtering_bound_logger(logging.INFO))
