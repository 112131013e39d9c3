"""A Celery application. As a program, it performs one operation for each line of its input."""

import os
import sys

import redis
from celery import Celery

URL = os.environ["REDIS_URL"]
client = redis.Redis.from_url(URL)
app = Celery("tasks", broker=URL, backend=URL)


@app.task(name="record")
def record(key):
    return client.incr(key)


def increment_under_lock(key):
    def increment(pipeline):
        count = int(pipeline.get(key) or 0)
        pipeline.multi()
        pipeline.set(key, count + 1)

    with client.lock(f"lock:{key}", timeout=60):
        assert not client.lock(f"lock:{key}").acquire(blocking=False)
        client.transaction(increment, key)


OPERATIONS = {
    "lock": increment_under_lock,
    "enqueue": lambda key: record.apply_async([key], ignore_result=True, retry=False),
    "await": lambda key: record.delay(key).get(),
}

if __name__ == "__main__":
    for line in sys.stdin:
        try:
            OPERATIONS[sys.argv[1]](line.strip())
            print("ok", flush=True)
        except Exception as error:
            print(repr(error), flush=True)
