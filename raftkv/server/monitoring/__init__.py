"""What the admin port shows of a running node: its metrics and the live page.

- `pages`: `NodePages`, which answers the requests of the admin port and decides who may see names.
- `node_metrics`: the counters, histograms and labeled gauges of a node.
- `inventory`: counts locks, tasks and disk space off the event loop.
- `members`: which members are silent, and why some refuse writes, for the live page.
- `history`: the last minutes of throughput and latency.
- `static/`: the files of the live page, served as they are.
"""
