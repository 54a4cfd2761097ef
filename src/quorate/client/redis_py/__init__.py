"""`quorate.Redis` and `quorate.asyncio.Redis`: drivers of `core.pipelines` inside redis-py.

Only the class of the pool's connections is replaced, so commands, pipelines, scripts and locks are
redis-py's own code. Such a connection executes a call completely when redis-py sends it. The
connections of a pool share their links.
"""

_INSTALL_HINT = "quorate.Redis needs redis-py 5 or later: pip install 'quorate[redis]'"

try:
    import redis
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(_INSTALL_HINT, name="redis") from error

if int(redis.__version__.partition(".")[0]) < 5:
    raise ImportError(f"{_INSTALL_HINT}; this is {redis.__version__}")
