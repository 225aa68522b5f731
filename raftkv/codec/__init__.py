"""The wire and file formats: conversions between bytes and values, without any I/O.

Decoders treat their input as untrusted. They check lengths against limits before allocating memory, and report invalid
input in a documented way.

Client protocol
    `resp`           parses Redis requests and encodes replies
    `resp_chunked`   encodes long replies incrementally
    `group_messages` the messages between the groups of a sharded cluster
    `split_facts`    the JSON documents from which a split is judged
    `status`         the JSON document of RAFTKV.STATUS and the HTTP status page
    `overrides`      the part of it that names the own settings which stored ones override

Peer protocol
    `frames`         splits payloads into checksummed frames on a control and a bulk stream
    `handshake`      authenticates a peer connection
    `meeting`        decides what a node does when it meets another: go on, refuse, join or stop
    `peer_messages`  the messages that follow the handshake
    `operator_requests` what an operator's command asks of a node, and the replies
    `recovery`       the values in the requests of `raftkv recover`
    `origin`         the evidence that two nodes' data comes from the same cluster
    `attendance`     the record of when each member was last heard
    `old_copy`       the values that nodes exchange to detect an old copy of a data directory

Files
    `wal_record`     the segment headers, batches, records and seals of the write-ahead log
    `envelope`       the magic number, version and checksum around small files
    `checksum`       CRC-32C, which frames use too
"""
