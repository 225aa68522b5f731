"""The simulated clients, which send requests and check the replies.

- `clients`: pipelines of Redis commands, checked for linearizability against the model.
- `bank`: transfers in transactions. `hashes_and_sets`: requests on those types. `long_names`: long keys and members.
- `shared_connections`: the packets and the local commands of an application with one connection.
- `client_library`: programs that use the real client core, with its retries and sessions.
- `resenders`: producers of large writes that hang up after a timeout and resend.
- `subscribers`: pub/sub. `notifications`: keyspace notifications. `users`: changes of users, and logins.
- `caches`: clients that cache keys with CLIENT TRACKING.
- `coordination`: lock holders, watchers and task workers that are paused and killed. `coordination_programs` has their
  code, and `processes` runs it.
"""
