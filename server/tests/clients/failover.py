"""Writes through redis-py for ever, and prints a line for each success.

usage: failover.py sentinel|cluster, with the variables ADDRESSES and PASSWORD
"""

import os
import sys
import time

import redis
from redis.cluster import ClusterNode

nodes = [(host, int(port)) for host, port in (address.split(":") for address in os.environ["ADDRESSES"].split(","))]
if sys.argv[1] == "sentinel":
    sentinel = redis.Sentinel(nodes, socket_timeout=1)
    client = sentinel.master_for("mymaster", password=os.environ["PASSWORD"], socket_timeout=5)
else:
    client = redis.RedisCluster(startup_nodes=[ClusterNode(*node) for node in nodes], password=os.environ["PASSWORD"])
while True:
    try:
        print(client.incr(f"redis-py:{sys.argv[1]}"), flush=True)
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        print(repr(error), file=sys.stderr, flush=True)
    time.sleep(0.05)
