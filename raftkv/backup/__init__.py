"""Backups: a copy of every row of the state at one log position. The format is in docs/internals/format-backup.md.

==============  ==========================================================================
manifest        the file that describes a backup and completes it
pages           the data file: batches of rows, compressed and optionally encrypted
encryption      keys derived from a passphrase
location        the directory of a backup, on this machine or at an fsspec URL
hashes          the hashes by which the nodes' locations are compared
stored_location the location that a cluster has stored, as a node may open it
moved           the file that says where a backup has moved
remote          such a directory in any fsspec file system
transfers       the limits on the size of a file, the time without progress, and retries
store_errors    the codes and messages of the stores' errors
urls            checking a URL, and connecting to it
redaction       hiding the secrets of a URL
s3              a directory in an S3 bucket
s3_files        reading and writing its objects
s3_requests     single requests to S3, with retries and a time limit
sftp            connecting to an SFTP server, and checking its host key
sftp_directory  a directory on that server
sftp_files      reading and writing there, with several requests in flight
sftp_requests   single SFTP requests, and their errors
known_hosts     the keys that OpenSSH has recorded for a host
archive         writing a backup, and reading one with all checks
download        reading the rows from a node, over its client port
retention       the names of scheduled backups, and deleting the old ones
child           the process in which a node writes scheduled backups to a URL
requests        what the node asks of that process
at_exit         when an exiting program needs such a process, and with which settings
watchdog        the limit on a backup's time without progress
restore         filling an empty data directory from a backup
==============  ==========================================================================

A node's side is in `raftkv.server.backup`. What a restore changes in the
state is in `raftkv.kv.restore`.
"""
