"""Sends one long pipeline with redis-py and its default settings.

    python redis_py.py blocking|asyncio HOST:PORT COUNT BYTES

Command number N appends N to the list `l`, padded to this size. The client prints each reply or
error on a line. An error of the whole call is printed for each command.
"""

import asyncio
import inspect
import sys

import redis
import redis.asyncio


async def main(style, address, count, size):
    host, port = address.split(":")
    client = (redis.asyncio if style == "asyncio" else redis).Redis(host=host, port=int(port))
    pipeline = client.pipeline(transaction=False)
    for number in range(int(count)):
        pipeline.rpush("l", str(number).rjust(int(size)))
    try:
        if inspect.isawaitable(replies := pipeline.execute(raise_on_error=False)):
            replies = await replies
    except redis.RedisError as error:
        replies = [repr(error)] * int(count)
    print("\n".join(map(str, replies)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
