"""The Celery application of a tenant. As a program, it sends a task, and prints its result."""

import os
import sys

from celery import Celery

app = Celery("tenant_tasks", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


def tenant() -> str:
    return os.environ["TENANT"]


task = app.task(name="tenant")(tenant)

if __name__ == "__main__":
    sys.stdout.write(task.delay().get(timeout=300))
