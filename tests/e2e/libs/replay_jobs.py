"""RQ's job for replay_work.py. The worker imports it for each job, so it imports nothing itself."""


def run(job: int) -> int:
    with open("rq.ran", "a") as ran:
        ran.write(f"{job}\n")
    return job
