"""A worker that survives every failed job. Each version rejects some jobs, at another line."""

import itertools
import logging
import os
import time

RATES = {"tax_region": 19}


def work(job):
    if job % 3 == 0:
        raise ValueError(f"job {job} of process {os.getpid()} has no customer")
    return RATES["tax_region"]


for job in itertools.count():
    try:
        work(job)
    except Exception:
        logging.exception("job %d failed", job)
    time.sleep(0.1)
