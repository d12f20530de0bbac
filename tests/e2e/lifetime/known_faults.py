"""Every fault of the product that the test avoids or excuses. With its fix, delete the entry and the code that asks."""

KNOWN_FAULTS = {
    "sharded-subscriber": "With shards, a change of any master disconnects subscribers, and the bus may drop messages.",
    "sharded-flushdb": "With shards, `restore --before-flush` does not find a FLUSHDB.",
    "lost-shard": "`group accept-loss` may never end for a shard that has lost most of its machines.",
}


def is_known(name):
    return name in KNOWN_FAULTS
