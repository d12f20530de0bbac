# Sync mode, on top of docker-compose.yml. The sentinels need no change.
version: "3.8"

services:
  redis-master: &sync
    environment:
      REDOUBT_REPLICATION_MODE: sync
  redis-replica-1: *sync
  redis-replica-2: *sync
