from contextlib import closing

import pytest
from tests.kv.redis_server import running_redis


@pytest.fixture(scope="module")
def redis():
    with running_redis() as connect, closing(connect()) as redis:
        yield redis
