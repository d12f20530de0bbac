# Three identical machines of one group, and a Django project with Celery that uses them as one Redis server.
version: "3.8"

x-node: &node
  image: ${REDOUBT_IMAGE:-redoubt}
  command: node --peers node-1,node-2,node-3
  environment:
    REDOUBT_PASSWORD: ${REDOUBT_PASSWORD:-change-me}
  networks:
    default:
      # This name leads to every machine that runs.
      aliases: [redis]
  restart: unless-stopped
  stop_grace_period: 30s

x-django: &django
  build: ../compose-django/project
  image: redoubt-django-example
  environment:
    DJANGO_SETTINGS_MODULE: project.router_settings
    REDIS_URL: redis://:${REDOUBT_PASSWORD:-change-me}@redis:6379
    CELERY_BROKER_URL: redis://:${REDOUBT_PASSWORD:-change-me}@redis:6379/0
    CELERY_RESULT_BACKEND: redis://:${REDOUBT_PASSWORD:-change-me}@redis:6379/1
  depends_on: [node-1, node-2, node-3]

services:
  node-1:
    <<: *node
    volumes: ["data-1:/data"]
  node-2:
    <<: *node
    volumes: ["data-2:/data"]
  node-3:
    <<: *node
    volumes: ["data-3:/data"]

  web:
    <<: *django
    command: python manage.py runserver --noreload 0.0.0.0:8000
    ports:
      - "127.0.0.1:8000:8000"
  worker:
    <<: *django
    command: celery -A project worker --loglevel INFO --without-mingle

volumes:
  data-1:
  data-2:
  data-3:
