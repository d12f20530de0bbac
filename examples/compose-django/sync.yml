# Sync mode, on top of docker-compose.yml. The sentinels and the application need no change.
version: "3.8"

services:
  redis: &sync
    environment:
      REDOUBT_REPLICATION_MODE: sync
  redis-replica: *sync
