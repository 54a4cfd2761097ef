"""A counting client with redis-py and its default settings.

    python redis_py.py blocking|asyncio HOST:PORT

Each input line is `FORM KEY ELEMENT...`. The client appends the elements to the list, with one
`command`, a `pipeline` or a `transaction`. It then prints `OK` or the error, and never retries.
"""

import asyncio
import inspect
import sys

import redis
import redis.asyncio


def push(client, form, key, *elements):
    if form == "command":
        return client.rpush(key, *elements)
    pipeline = client.pipeline(transaction=form == "transaction")
    for element in elements:
        pipeline.rpush(key, element)
    return pipeline.execute()


async def main(style, address):
    host, port = address.split(":")
    client = (redis.asyncio if style == "asyncio" else redis).Redis(host=host, port=int(port))
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            if inspect.isawaitable(result := push(client, *line.split())):
                await result
        except redis.RedisError as error:
            print(type(error).__name__, error, flush=True)
        else:
            print("OK", flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
