"""Uses the key-value store with redis-py, in both versions of the protocol."""

import sys
import time

import redis

for protocol in (2, 3):
    one, other = (
        redis.Redis.from_url(f"redis://{address}", protocol=protocol, decode_responses=True)
        for address in sys.argv[1:3]
    )
    assert one.set("redis-py", "1") is True
    assert other.get("redis-py") == "1"
    assert one.mget("redis-py", "nothing") == ["1", None]

    pipeline = one.pipeline(transaction=False)
    for index in range(100):
        pipeline.set(f"redis-py:{index}", index)
    assert all(pipeline.execute())
    assert len(set(other.scan_iter("redis-py:*", count=30))) == 100

    one.set("redis-py:short", "life", px=200)
    time.sleep(0.3)
    assert other.get("redis-py:short") is None
    assert one.exists("redis-py", "nothing") == 1
    assert one.delete("redis-py", "nothing") == 1
    assert one.info()["redis_mode"] == "standalone"
    try:
        one.incr("redis-py")
        raise AssertionError("INCR needs consensus")
    except redis.ResponseError as error:
        assert "needs consensus" in str(error)
print("passed")
