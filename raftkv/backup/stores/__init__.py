"""Where backups are kept: a local directory, an S3 bucket, an SFTP server or another fsspec file system.

::

    location         the directory of a backup, on this machine or at an fsspec URL
    remote           a location in any fsspec file system
    hashes           the hashes by which the nodes' locations are compared
    stored_location  the location that a cluster has stored, as a node may open it
    moved            the file that says where a backup has moved
    urls             checking a URL, and connecting to it
    redaction        hiding the secrets of a URL
    transfers        the limits on the size of a file, the time without progress, and retries
    store_errors     the codes and messages of the stores' errors
    s3               a directory in an S3 bucket
    s3_files         reading and writing its objects
    s3_requests      single requests to S3, with retries and a time limit
    sftp             connecting to an SFTP server, and checking its host key
    sftp_directory   a directory on that server
    sftp_files       reading and writing there, with several requests in flight
    sftp_requests    single SFTP requests, and their errors
    known_hosts      the keys that OpenSSH has recorded for a host
    at_exit          when an exiting program needs a child process to reach its store
"""
