"""The same small application for each task queue. Workers import it, and `python -m` runs it as the producer.

raftkv_app   for `raftkv worker`
rq_app       for `rq worker`
celery_app   for `celery worker`
bullmq_app   for Node.js
producer     their environment variables and the producer
"""
