"""The job libraries: how their workers start, and what they do with default settings."""

from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.jobs.programs import INSTALLED, PYTHON, ROOT, Program

CONCURRENCY = 5
"""How many jobs a worker runs at the same time. An RQ worker always runs one job."""

_CELERY = f"{__package__}.celery_application"
_RQ = f"{__package__}.rq_application"
_DRAMATIQ = f"{__package__}.dramatiq_application"
_ARQ = f"{__package__}.arq_application"
_HUEY = f"{__package__}.huey_application"
_HUEY_OPTIONS = (f"--workers={CONCURRENCY}", "--graceful-signal=TERM")
_BULLMQ = ("node", str(Path(__file__).with_name("bullmq_application.js")))
_SIDEKIQ = str(Path(__file__).with_name("sidekiq_application.rb"))
_SIDEKIQ_OPTIONS = (f"--require={_SIDEKIQ}", f"--concurrency={CONCURRENCY}")


@dataclass(frozen=True)
class Library:
    """A job library with default settings."""

    name: str
    application: tuple[str, ...]
    """The command that takes `produce` and `inspect`."""
    worker: tuple[str, ...]
    workers: int = 2
    concurrency: int = CONCURRENCY
    schedules: bool = True
    """Whether it can run a job at a later time without extra settings."""
    retries: bool = True
    """Whether it can retry a failed job without extra settings."""
    interrupts_jobs: bool = False
    """Whether a worker interrupts long jobs after SIGTERM, instead of waiting for them."""

    def program(self, client: str) -> Program:
        settings = ("env", "JOBS_WORKER={number}", f"JOBS_CONCURRENCY={self.concurrency}")
        return Program(self.name, client, self.application, (*settings, *self.worker), self.workers)


def _arq(name: str, python: tuple[str, ...]) -> Library:
    worker = (*python, "arq", f"{_ARQ}.WorkerSettings")
    return Library(name, (*python, _ARQ), worker, interrupts_jobs=True)


def _newer_sidekiq(major: int) -> Library:
    """Each version gets its own database, so that all versions can share a cluster."""
    gems = INSTALLED / f"sidekiq-{major}/usr/share/rubygems-integration/all/gems"
    paths = [*gems.glob("*/lib"), *gems.glob("*/lib/concurrent-ruby"), *gems.glob("sidekiq-*/bin")]
    ruby = ("env", f"JOBS_DATABASE={major}", str(ROOT / "build/ruby/bin/ruby"))
    ruby += tuple(f"-I{path}" for path in paths)
    worker = (*ruby, "-e", "load 'sidekiq'", "--", *_SIDEKIQ_OPTIONS)
    return Library(f"Sidekiq {major}", (*ruby, _SIDEKIQ), worker, interrupts_jobs=True)


LIBRARIES = {
    "celery": Library(
        "Celery",
        (*PYTHON, _CELERY),
        (*PYTHON, "celery", f"--app={_CELERY}", "worker", f"-c{CONCURRENCY}", "-n", "w{number}"),
    ),
    "rq": Library(
        "RQ",
        (*PYTHON, _RQ),
        (*PYTHON, "rq.cli", "worker", "--url=redis://{servers}/0"),
        workers=6,
        concurrency=1,
        schedules=False,
        retries=False,
    ),
    "sidekiq": Library(
        "Sidekiq", ("ruby", _SIDEKIQ), ("sidekiq", *_SIDEKIQ_OPTIONS), interrupts_jobs=True
    ),
    "sidekiq-7": _newer_sidekiq(7),
    "sidekiq-8": _newer_sidekiq(8),
    "bullmq": Library("BullMQ", _BULLMQ, (*_BULLMQ, "work"), retries=False),
    "dramatiq": Library(
        "Dramatiq",
        (*PYTHON, _DRAMATIQ),
        (*PYTHON, "dramatiq", _DRAMATIQ, "--processes=1", f"--threads={CONCURRENCY}"),
    ),
    # Huey can schedule and retry, but loses such a task if an outage interrupts its poll.
    "huey": Library(
        "Huey",
        (*PYTHON, _HUEY),
        (*PYTHON, "huey.bin.huey_consumer", f"{_HUEY}.huey", *_HUEY_OPTIONS),
        schedules=False,
        retries=False,
    ),
    "arq": _arq("arq", PYTHON),
    "arq-redis-5": _arq("arq with redis-py 5", (str(INSTALLED / "arq/bin/python"), "-m")),
}
USUAL_LIBRARIES = ["celery", "rq", "sidekiq", "bullmq", "dramatiq", "arq"]
