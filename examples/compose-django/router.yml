# A router, on top of docker-compose.yml. Django and Celery use plain redis:// URLs.
version: "3.8"

services:
  router:
    image: ${REDOUBT_IMAGE:-redoubt}
    restart: unless-stopped
    # Protected mode is off because the example has no password.
    command: >-
      router --master redis --protected-mode no
      --sentinel redis-sentinel-1:26379,redis-sentinel-2:26379,redis-sentinel-3:26379

  web: &through-router
    environment:
      DJANGO_SETTINGS_MODULE: project.router_settings
      REDIS_URL: redis://router:6400
      CELERY_BROKER_URL: redis://router:6400/0
      CELERY_RESULT_BACKEND: redis://router:6400/1
    depends_on:
      - router

  worker: *through-router
