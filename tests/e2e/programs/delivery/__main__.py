"""Runs one program, and prints the number of arrivals of each payload as JSON."""

import asyncio
import inspect
import json
import os
import sys

from tests.e2e.programs.delivery import aio, caches, load, queues

name, url, *numbers = sys.argv[1:]
[program] = [getattr(module, f"with_{name}") for module in (queues, aio, caches) if hasattr(module, f"with_{name}")]
jobs = load.Load(*map(int, numbers))
if inspect.iscoroutine(running := program(url, jobs)):
    asyncio.new_event_loop().run_until_complete(running)
sys.stdout.write(json.dumps([load.arrived[number] for number in range(jobs.count)]) + "\n")
sys.stdout.flush()
os._exit(0)  # the workers are still waiting for jobs
