"""Django and Celery with plain Sentinel settings, and the data nodes' password if there is one."""

import os

from plain_settings import *  # noqa: F403

CACHES["default"]["OPTIONS"]["PASSWORD"] = os.environ["PASSWORD"] or None  # noqa: F405
