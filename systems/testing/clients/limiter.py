"""Calls the rate limiter with redis-py, in both versions of the Redis protocol."""

import sys

import redis

for protocol in (2, 3):
    limiter = redis.Redis("127.0.0.1", int(sys.argv[1]), protocol=protocol)
    command = ("CL.THROTTLE", f"redis-py:{protocol}", 2, 1, 3600)

    # The reply is: denied, limit, remaining, seconds until a retry, and seconds until the reset.
    assert limiter.execute_command(*command) == [0, 3, 2, -1, 3600]
    pipeline = limiter.pipeline(transaction=False)
    for _ in range(3):
        pipeline.execute_command(*command)
    assert [reply[0] for reply in pipeline.execute()] == [0, 0, 1]
print("passed")
