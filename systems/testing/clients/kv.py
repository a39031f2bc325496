"""Uses the key-value store with redis-py, in both versions of the Redis protocol."""

import sys
import time

import redis

for protocol in (2, 3):
    first_node, second_node = (
        redis.Redis.from_url(f"redis://{address}", protocol=protocol, decode_responses=True)
        for address in sys.argv[1:3]
    )
    assert first_node.set("redis-py", "1") is True
    assert second_node.get("redis-py") == "1"
    assert first_node.mget("redis-py", "nothing") == ["1", None]

    pipeline = first_node.pipeline(transaction=False)
    for index in range(100):
        pipeline.set(f"redis-py:{index}", index)
    assert all(pipeline.execute())
    assert len(set(second_node.scan_iter("redis-py:*", count=30))) == 100

    first_node.set("redis-py:short", "life", px=200)
    time.sleep(0.3)
    assert second_node.get("redis-py:short") is None
    assert first_node.exists("redis-py", "nothing") == 1
    assert first_node.delete("redis-py", "nothing") == 1
    assert first_node.info()["redis_mode"] == "standalone"
    try:
        first_node.incr("redis-py")
        raise AssertionError("INCR needs consensus")
    except redis.ResponseError as error:
        assert "needs consensus" in str(error)
print("passed")
