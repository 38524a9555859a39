"""RQ, with its scheduler. See journal.py."""

from datetime import timedelta

from journal import PLAIN, ROLE, URL, perform, wait_until
from redis import Redis
from rq import Queue, Retry, Worker

queue = Queue(connection=Redis.from_url(URL))


def work() -> None:
    Worker([queue], connection=queue.connection).work(with_scheduler=True)


def check() -> None:
    delayed = queue.enqueue_in(timedelta(seconds=2), perform, "delayed")
    dependent = queue.enqueue(perform, PLAIN[0], depends_on=delayed)
    failing, *others = (queue.enqueue(perform, name, retry=Retry(max=1, interval=1))
                        for name in ["failing", "retried", *PLAIN[1:]])
    jobs = [delayed, dependent, *others]
    wait_until(lambda: queue.finished_job_registry.count == len(jobs) and failing in queue.failed_job_registry)
    assert all(job.return_value() == job.args[0].upper() for job in jobs)
    assert "ValueError" in failing.latest_result().exc_string
    assert Worker.all(queue=queue) and queue.is_empty()


if __name__ == "__main__":
    {"work": work, "check": check}[ROLE]()
