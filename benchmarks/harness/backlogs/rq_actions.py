"""What an application does with RQ and redis-py, with their default settings: ACTION HOST:PORT."""

import sys

from redis import Redis
from rq import Queue
from rq.scheduler import RQScheduler

action, server = sys.argv[1:3]
connection = Redis.from_url(f"redis://{server}")
queue = Queue(connection=connection)
match action:
    case "sample":
        queue.enqueue("mail.send", "user@example.org", job_id="sample")
    case "empty":
        queue.empty()
    case "due":
        scheduler = RQScheduler([queue], connection)
        scheduler.acquire_locks()
        while queue.scheduled_job_registry.count:
            scheduler.enqueue_scheduled_jobs()
