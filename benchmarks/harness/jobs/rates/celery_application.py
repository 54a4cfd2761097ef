"""Celery with the settings from its guide. Only `JOBS_RESULTS` enables the result backend."""

import os

import celery
from benchmarks.harness.jobs.rates.application import CLIENT, LOGIN, SERVERS, produce, run

app = celery.Celery("jobs")
app.conf.task_acks_late = True
app.conf.task_reject_on_worker_lost = True
app.conf.broker_transport_options = {"visibility_timeout": 30}
# Only the way of connecting may depend on the system.
if CLIENT == "Sentinel":
    app.conf.broker_url = backend = ";".join(f"sentinel://{server}" for server in SERVERS)
    app.conf.broker_transport_options["master_name"] = "mymaster"
    app.conf.result_backend_transport_options = {"master_name": "mymaster"}
else:
    app.conf.broker_transport = "quorate.celery:Transport"
    app.conf.broker_url = ";".join(f"rediss://{LOGIN}@{server}/0" for server in SERVERS)
    backend = f"quorate.celery:Backend+{app.conf.broker_url}"
    app.conf.broker_use_ssl = app.conf.redis_backend_use_ssl = {
        "ssl_ca_certs": os.environ["JOBS_CA"],
        "ssl_cert_reqs": "required",
        "ssl_check_hostname": True,
    }
if "JOBS_RESULTS" in os.environ:
    app.conf.result_backend = backend
task = app.task(run, name="run")

if __name__ == "__main__":
    app.finalize()  # before several threads use the task
    produce(task.delay)
