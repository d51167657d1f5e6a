"""Runs in a container: puts new keys, and prints each with its revision, or with its error."""

import time

import corum
from corum.client.errors import ClientError

client = corum.Client.from_environment(timeout_s=20)
for number in range(20_000):
    key = f"/written/{number}"
    try:
        print("put", key, client.put(key, key).header.revision, flush=True)
    except ClientError as error:
        print("failed", key, error, flush=True)
    time.sleep(0.2)
