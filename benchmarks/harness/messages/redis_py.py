"""The publisher, and the subscriber that uses redis-py.

    python -m benchmarks.harness.messages.redis_py publish|subscribe proxy|Sentinel ADDRESS...

The messages are consecutive numbers. The publisher prints those that were acknowledged. A
subscriber prints those that it receives, and the words `subscribed` and `disconnected`.
"""

import itertools
import sys
import time
from collections.abc import Sequence

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

CHANNEL = "numbered-messages"
PER_SECOND = 1_000
_BATCH = 5
_MAX_BACKLOG_S = 0.1
"""After a longer pause, the publisher does not catch up."""
_PUBLISH_TIMEOUT_S = 1
"""Only this timeout makes the publisher leave a frozen Redis."""
_RETRY_S = 0.1


def connect(client: str, addresses: Sequence[str], **options: object) -> redis.Redis:
    if client == "proxy":
        return redis.from_url(f"redis://{addresses[0]}", **options)
    sentinels = [(host, int(port)) for host, port in (each.split(":") for each in addresses)]
    return redis.Sentinel(sentinels).master_for("mymaster", **options)


def publish(client: redis.Redis) -> None:
    """Sends each number only once, so a repeated message is never the publisher's doing."""
    due_s = time.perf_counter()
    for first in itertools.count(0, _BATCH):
        now_s = time.perf_counter()
        due_s = max(due_s + _BATCH / PER_SECOND, now_s - _MAX_BACKLOG_S)
        time.sleep(max(0.0, due_s - now_s))
        numbers, pipeline = range(first, first + _BATCH), client.pipeline(transaction=False)
        for number in numbers:
            pipeline.publish(CHANNEL, number)
        try:
            replies = pipeline.execute(raise_on_error=False)
        except redis.RedisError as error:
            print(repr(error), file=sys.stderr)
            time.sleep(_RETRY_S)
            continue
        acknowledged = (n for n, reply in zip(numbers, replies, strict=True) if type(reply) is int)
        print("".join(f"{number}\n" for number in acknowledged), end="", flush=True)


def subscribe(client: redis.Redis) -> None:
    """Subscribes again after an error, as an application has to."""
    is_subscribed = False
    while True:
        try:
            with client.pubsub() as subscriber:
                subscriber.subscribe(CHANNEL)
                for message in subscriber.listen():
                    if message["type"] == "message":
                        print(int(message["data"]), flush=True)
                        continue
                    if is_subscribed:  # the library has reconnected by itself
                        print("disconnected")
                    print("subscribed", flush=True)
                    is_subscribed = True
        except redis.RedisError as error:
            print(repr(error), file=sys.stderr)
            if is_subscribed:
                print("disconnected", flush=True)
            is_subscribed = False
            time.sleep(_RETRY_S)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["publish", kind, *servers]:
            no_retry = Retry(NoBackoff(), 0)
            publish(connect(kind, servers, socket_timeout=_PUBLISH_TIMEOUT_S, retry=no_retry))
        case ["subscribe", kind, *servers]:
            subscribe(connect(kind, servers))
        case _:
            sys.exit(__doc__)
