"""The measured systems. Each module starts a system's servers, finds the leader and selects a load generator.

s3_server                        an S3 server in memory, as a destination of backups
servers                          base classes that manage the server processes
raftkv, etcd, redis, zookeeper   the real systems
delayed                          raftkv with a delay between the nodes
backed_up                        raftkv with a continuous backup
groups                           raftkv with several groups
task_queues                      raftkv, RQ and Celery with their workers
baseline                         minimal replication in Python
null                             a server that does no work
"""
