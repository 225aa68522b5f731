"""Reads keys of every type, and moves them between a cluster and files.

::

    export           copies a cluster, and writes its keys
    left_out         counts what an export lacks
    file_import      writes a checked file to a cluster
    records          `Record`, the form of a key that all other modules exchange
    stream_state     the counters and consumer groups in a stream's record
    json_lines       the default format of `raftkv export`
    resp_export      writes an export as commands for Redis
    resp_streams     the commands for a stream and its consumer groups
    json_formats     reads a plain JSON object, and the exports of Consul and etcd
    json_stream      reads a JSON document one member at a time
    rdb_file         reads the RDB files of Redis and Valkey
    rdb_notes        the signs that an RDB file lacks some of the data
    rdb_old_types    the encodings that only old RDB files have
    other_inputs     recognizes what cannot be imported, and names the command for it
    formats          recognizes the format of a file
    checked_file     checks all records of a file, and holds them until they are written
    database_loader  passes each record to `loader` or to `file_system`
    write_commands   the Redis commands that create the key of a record
    stream_steps     those that build a stream one pending entry at a time
    loader           writes records to a cluster
    file_system      merges imported files into the cluster's tree
    libraries        imports and exports libraries of functions
    comparison       finds out whether an existing key equals the imported one
    destination      the database that an import writes, from a file or from a server
    leftovers        notices the keys that a cluster has and an imported Redis lacks
    report           counts and reports the outcomes of an import
    snapshot         a local copy of a cluster at one point in time, and its records
    live             reads and polls the keys of a running cluster
"""
