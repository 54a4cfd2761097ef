"""The Python clients. They decide in `core`, without I/O; `clerk` and `redis_py` are their APIs."""
