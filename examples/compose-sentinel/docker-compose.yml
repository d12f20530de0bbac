# One master, two replicas, three sentinels. README.md walks through a failover.
version: "3.8"

services:
  redis-master:
    image: ${REDOUBT_IMAGE:-redoubt}
    container_name: redis-master
    command: redis-server --requirepass masterpass --masterauth masterpass
    volumes:
      - master:/data

  redis-replica-1:
    image: ${REDOUBT_IMAGE:-redoubt}
    container_name: redis-replica-1
    command: redis-server --replicaof redis-master 6379 --requirepass masterpass --masterauth masterpass
    volumes:
      - replica-1:/data
    depends_on:
      - redis-master

  redis-replica-2:
    image: ${REDOUBT_IMAGE:-redoubt}
    container_name: redis-replica-2
    command: redis-server --replicaof redis-master 6379 --requirepass masterpass --masterauth masterpass
    volumes:
      - replica-2:/data
    depends_on:
      - redis-master

  redis-sentinel-1:
    image: ${REDOUBT_IMAGE:-redoubt}
    container_name: sentinel-1
    command: redis-sentinel /etc/sentinel.conf
    volumes:
      - ./sentinel.conf:/etc/sentinel.conf
    depends_on:
      - redis-master

  redis-sentinel-2:
    image: ${REDOUBT_IMAGE:-redoubt}
    container_name: sentinel-2
    command: redis-sentinel /etc/sentinel.conf
    volumes:
      - ./sentinel.conf:/etc/sentinel.conf
    depends_on:
      - redis-master

  redis-sentinel-3:
    image: ${REDOUBT_IMAGE:-redoubt}
    container_name: sentinel-3
    command: redis-sentinel /etc/sentinel.conf
    volumes:
      - ./sentinel.conf:/etc/sentinel.conf
    depends_on:
      - redis-master

volumes:
  master:
  replica-1:
  replica-2:
