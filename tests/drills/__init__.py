"""Drills: real programs keep running, unsupervised, while a runbook of the manual is followed. Run `make drills`.

A drill passes if every program still runs, has lost no acknowledged work, and has met no kind of error that a kill of
the same node would not cause. A job that its queue has kept for later recovery does not count as lost. After the loss of
all machines, only work that `raftkv status` had not yet shown as backed up may be missing. The queues log in as a user
with only data rights.

::

    test_drills.py   the runbooks
    test_total_loss.py  the runbook for the loss of all machines
    test_memory.py   bursts of requests with long replies, on nodes whose memory is capped
    test_patroni.py  Patroni behind a firewall: patroni_procedures.py on a patroni_cluster.py
    test_web_program.py  a PySyncObj web program on three machines: web_procedures.py
    test_flag_service.py  three deployments of the FastAPI example: service_procedures.py on a container_platform.py
    test_service_life.py  the whole life of a service on that platform: service_life.py, with the images and commands of
                     service_guides.py, and the programs of service_clients.py
    namespaces.py    isolates those four
    deployment.py    a cluster from `raftkv init`, and HAProxy in front of it
    process.py       a child process and its log
    program.py       what the programs share, and the verdict
    queues.py        Celery, RQ, BullMQ and raftkv's tasks
    clients.py       the other programs
    programs/        the parts that run in processes of their own
"""
