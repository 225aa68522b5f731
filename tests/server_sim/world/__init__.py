"""The simulated world: it replaces parts of the standard library, and knows nothing of the operator.

- `scheduler`: processes, their threads as greenlets, and the queue of events that decides which runs next.
- `clock`: the clocks, and the sources of randomness.
- `threads`: `threading` on greenlets.
- `network`: machines, their links and their host names.
- `tcp`: listeners and connections, with retransmissions, resets and timeouts.
- `sockets`: the module `socket`.
- `event_loop`: an asyncio event loop and its transports.
- `disks`: the time that a sync takes, file fingerprints, and copies of directories.
- `leaks`: notices what escapes from the simulation.
- `installation`: puts all of it in place, for the rest of the process's life.
"""
