"""A Celery app whose tasks record that they ran. As a program it publishes COUNT tasks from number FIRST on."""

import os
import sys

from celery import Celery

app = Celery("soak", broker=os.environ["BROKER"], backend=os.environ["BROKER"])


@app.task(name="record")
def record(number):
    with open(os.environ["RECORD"], "a") as file:
        print(number, file=file)
    return number


if __name__ == "__main__":
    first, count = map(int, sys.argv[1:])
    for number in range(first, first + count):
        record.delay(number)
