# Three identical machines of one group, and a Django project with Celery that uses them through a router, as one Redis server.
version: "3.8"

x-node: &node
  image: ${REDOUBT_IMAGE:-redoubt}
  # The application's user may use all data, and cannot change users or settings.
  command: >-
    node --peers node-1,node-2,node-3
    --user "app on >${APP_PASSWORD:?choose a password for the application} ~* &* +@all -@admin"
  environment:
    REDOUBT_PASSWORD: ${REDOUBT_PASSWORD:?choose a password for the administrator}
  networks:
    default:
      # This name leads to every machine that runs, for clients without a router.
      aliases: [redis]
  restart: unless-stopped
  stop_grace_period: 30s

x-django: &django
  build: ../compose-django/project
  image: redoubt-django-example
  environment:
    DJANGO_SETTINGS_MODULE: project.router_settings
    REDIS_URL: redis://app:${APP_PASSWORD}@router:6400
    CELERY_BROKER_URL: redis://app:${APP_PASSWORD}@router:6400/0
    CELERY_RESULT_BACKEND: redis://app:${APP_PASSWORD}@router:6400/1
  depends_on: [router]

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

  # It belongs to the application: run one on each of its hosts.
  router:
    image: ${REDOUBT_IMAGE:-redoubt}
    command: router --sentinel node-1:26379,node-2:26379,node-3:26379
    environment:
      REDOUBT_ROUTER_USER: app
      REDOUBT_ROUTER_PASSWORD: ${APP_PASSWORD}
    depends_on: [node-1, node-2, node-3]
    restart: unless-stopped
    stop_grace_period: 10s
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
