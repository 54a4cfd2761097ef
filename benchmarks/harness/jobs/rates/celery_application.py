"""Celery with the settings from its guide, but without a result backend."""

import os
import ssl

import celery
from benchmarks.harness.jobs.ledger import record
from benchmarks.harness.jobs.rates.application import CLIENT, LOGIN, SERVERS, produce

app = celery.Celery("jobs")
app.conf.task_acks_late = True
app.conf.task_reject_on_worker_lost = True
app.conf.broker_transport_options = {"visibility_timeout": 30}
if CLIENT == "Sentinel":
    app.conf.broker_url = ";".join(f"sentinel://{server}" for server in SERVERS)
    app.conf.broker_transport_options["master_name"] = "mymaster"
else:
    app.conf.broker_transport = "quorate.celery:Transport"
    app.conf.broker_url = ";".join(f"rediss://{LOGIN}@{server}/0" for server in SERVERS)
    app.conf.broker_use_ssl = {
        "ssl_ca_certs": os.environ["JOBS_CA"],
        "ssl_cert_reqs": ssl.CERT_REQUIRED,
    }


@app.task(name="run")
def run(job: int) -> None:
    record("ran", job)


if __name__ == "__main__":
    app.finalize()  # before several threads use the task
    produce(run.delay)
