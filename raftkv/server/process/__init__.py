"""The process-wide setup of a dedicated node process, which a program that embeds a node decides for itself.

- `main`: the entry point, and the event loop.
- `logging`: the log's format and destination.
- `signals`: blocks the stop signals during startup.
- `stdin_watch`: stops the node when its parent process ends.
- `systemd`: readiness, status and watchdog notifications.
- `malloc`: tunes the C allocator.
"""
