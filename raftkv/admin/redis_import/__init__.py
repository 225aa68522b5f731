"""Copies the keys of a running Redis or Valkey server into a cluster.

::

    preparation     opens the source, and compares the clocks
    plain_import    copies all databases once
    connection      connects to the source
    source          the server that is read
    free_memory     how much the source can buffer
    page_sizes      keeps the source's replies small
    ordered_pages   lets the source measure the pages of a list or stream, with page.lua
    denials         what is skipped because the source denies a command
    server_info     what a server says about itself
    notes           why a plain import may give a wrong copy
    keys            measures keys, and reads the small ones whole
    copier          chooses how each key is copied, and counts the outcomes
    collections     reads lists, sets, sorted sets and hashes a page at a time
    streams         reads streams and their consumer groups a page at a time
    source_records  reads a key as the records that a file would have
    follow          keeps copying the keys that change, until the cutover

The source is only read. A plain import's memory is bounded by a few pages, however large a database or a collection is.
"""
