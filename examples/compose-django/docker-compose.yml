# A master, a replica and three sentinels configured by variables, one volume for all, and a Django project with Celery.
version: "3.8"

x-redis: &redis
  image: ${REDOUBT_IMAGE:-redoubt}
  restart: unless-stopped
  volumes:
    - redis-data:/data

x-sentinel: &sentinel
  <<: *redis
  depends_on:
    - redis
    - redis-replica

x-sentinel-environment: &sentinel-environment
  REDIS_MASTER_SET: redis
  REDIS_MASTER_HOST: redis
  REDIS_SENTINEL_QUORUM: "2"
  REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS: "3000"

services:
  redis:
    <<: *redis
    ports:
      - "127.0.0.1:36379:6379"
    environment:
      REDIS_REPLICATION_MODE: master
      ALLOW_EMPTY_PASSWORD: "yes"
      REDOUBT_ANNOUNCE_VIEW: outside address 127.0.0.1:36379 client-net gateway

  redis-replica:
    <<: *redis
    depends_on:
      - redis
    ports:
      - "127.0.0.1:36380:6379"
    environment:
      REDIS_REPLICATION_MODE: slave
      REDIS_MASTER_HOST: redis
      ALLOW_EMPTY_PASSWORD: "yes"
      REDOUBT_ANNOUNCE_VIEW: outside address 127.0.0.1:36380 client-net gateway

  redis-sentinel-1:
    <<: *sentinel
    ports:
      - "127.0.0.1:26379:26379"
    environment:
      <<: *sentinel-environment
      REDOUBT_ANNOUNCE_VIEW: outside address 127.0.0.1:26379 client-net gateway

  redis-sentinel-2:
    <<: *sentinel
    ports:
      - "127.0.0.1:26380:26379"
    environment:
      <<: *sentinel-environment
      REDOUBT_EXTRA_PORTS: "26380"
      REDOUBT_ANNOUNCE_VIEW: outside address 127.0.0.1:26380 client-net gateway

  redis-sentinel-3:
    <<: *sentinel
    ports:
      - "127.0.0.1:26381:26379"
    environment:
      <<: *sentinel-environment
      REDOUBT_EXTRA_PORTS: "26381"
      REDOUBT_ANNOUNCE_VIEW: outside address 127.0.0.1:26381 client-net gateway

  web: &django
    build: project
    image: redoubt-django-example
    command: python manage.py runserver 0.0.0.0:8000
    environment: &django-environment
      CELERY_BROKER_URL: sentinel://redis-sentinel-1:26379;sentinel://redis-sentinel-2:26380;sentinel://redis-sentinel-3:26381
      CELERY_RESULT_BACKEND: sentinel://redis-sentinel-1:26379/1;sentinel://redis-sentinel-2:26380/1;sentinel://redis-sentinel-3:26381/1
      CELERY_VISIBILITY_TIMEOUT: "3600"
      MASTER_NAME: redis
      SENTINEL_URL: redis-sentinel-1:26379,redis-sentinel-2:26380,redis-sentinel-3:26381
    ports:
      - "127.0.0.1:8000:8000"
    depends_on:
      - redis-sentinel-1
      - redis-sentinel-2
      - redis-sentinel-3

  worker:
    <<: *django
    # Without mingle: it waits a second for other workers after each new connection, so after each failover.
    command: celery -A project worker --loglevel INFO --without-mingle
    ports: []

volumes:
  redis-data:
