"""Redis Cluster's rules for the requests of a sharded group.

::

    feature.py     redirects, holds or refuses requests as they arrive, and follows the changes of the slot map
    requests.py    the slots that a request declares
    map_readers.py finds the connections that would not follow a redirect
    addresses.py   where a MOVED sends its client
"""
