"""The `raftkv` commands that fit in one module each.

::

    init          `init`: the files of a secure cluster
    init_plan     the addresses and data directories of its nodes
    init_files    the files that the settings of added nodes name
    bootstrap     `bootstrap`: creates a cluster of servers, once
    node          `node`: run a node
    config        `config check` and `config show`
    cluster_config  `config get`, `set` and `unset`
    tls           `tls init` and `tls issue`: certificates
    about         `help` and `version`
    cluster       `cluster start`, `stop`, `ps` and `restart`: a local development cluster
    status        `status`
    diagnosis     `health` and `doctor`
    leader        `leader transfer`
    member        `member`: list and change the members
    autopilot     `autopilot status`, `pause` and `resume`
    users         `users reset`: reset the default user offline
    wal           `wal inspect`
    keys          `get`, `set`, `del`, `incr` and `scan`
    worker        `worker`: run tasks
    tasks         `tasks list`, `counts`, `show`, `retry` and `cancel`
    import_state  `import`, and `import pysyncobj`
    bench         `bench`, from the package raftkv_bench
    bench_load    `bench load`
    bench_output  its streams and files
    completion    `completion`
    demo          `demo`
    details       the exact rules that `raftkv help` prints
"""
