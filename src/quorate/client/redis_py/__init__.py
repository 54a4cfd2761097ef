"""`quorate.Redis` and `quorate.asyncio.Redis`: redis-py with failover and safe retries.

Only the pool's connection class is replaced, so commands, pipelines, scripts and locks still run
redis-py's own code. The replacement is built on `core.pipelines`. It executes a call completely
when redis-py sends it, and buffers the replies until redis-py reads them. The connections in a pool
share their links to the cluster.
"""

_INSTALL_HINT = "quorate.Redis needs redis-py 5 or later: pip install 'quorate[redis]'"

try:
    import redis
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(_INSTALL_HINT, name="redis") from error

if int(redis.__version__.partition(".")[0]) < 5:
    raise ImportError(f"{_INSTALL_HINT}; this is {redis.__version__}")
