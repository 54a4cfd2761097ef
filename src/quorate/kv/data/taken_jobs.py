"""Recognizes a job that a client has taken, when a later write brings it back.

A scheduler pushes a due job, a worker records it or schedules its retry. Their commands may be a
producer's, and they encode the job anew with further fields. But its ids stay, and no new job has
all of them. Level 8 fixes the rules and numbers.
"""

import re
from hashlib import blake2b
from typing import Final

from quorate.kv.parts import sorted_in_parts
from quorate.protocol.replies import Shaped
from quorate.slices import pause_point

_ID: Final = re.compile(rb'"[0-9a-fA-F-]{16,36}"')
_LEAST_JOB_BYTES: Final = 16
_MAX_JOB_BYTES: Final = 1024 * 1024
MAX_SEARCHED: Final = 4096
"""Only this many values of a request or reply are searched for jobs."""
_FINGERPRINT_BYTES: Final = 8
_BUCKET_BYTES: Final = 256 * _FINGERPRINT_BYTES
_VALUE_STEPS: Final = 15
_ID_STEPS: Final = 8
_SEARCHED_PER_STEP: Final = 16


class TakenJobs:
    """The fingerprints of the latest taken jobs, in 512 KiB; a part of the replicated state.

    Attributes:
        buckets: the fingerprints by their first byte, oldest first.
    """

    def __init__(self) -> None:
        self.buckets: dict[int, bytes] = {}
        self._steps = 0

    def fingerprint(self, value: bytes, *, needs_id: bool = False) -> bytes:
        """Hashes the ids of a job, or all of it if it has none. Empty if the value is no job."""
        if not _LEAST_JOB_BYTES <= len(value) <= _MAX_JOB_BYTES:
            return b""
        pause_point()
        found: list[bytes] = _ID.findall(value)
        self._steps += _VALUE_STEPS + len(value) // _SEARCHED_PER_STEP + _ID_STEPS * len(found)
        if needs_id and not found:
            return b""
        ids = b"".join(sorted_in_parts([*dict.fromkeys(found)]))
        return blake2b(ids or value, digest_size=_FINGERPRINT_BYTES).digest()

    def take_steps(self) -> int:
        """Returns the work on fingerprints. Each write takes its own: no snapshot holds it."""
        steps, self._steps = self._steps, 0
        return steps

    def add(self, jobs: object, *, needs_id: bool) -> bool:
        """Remembers the jobs in a reply or a list of arguments. Returns whether there were any."""
        values, has_added = [jobs], False
        for value in values:
            if isinstance(value, Shaped):
                values.append(value.items)
            elif isinstance(value, (list, tuple)):
                room = max(0, MAX_SEARCHED - len(values))
                values.extend(value[:room])
            elif isinstance(value, (bytes, bytearray)) and len(value) <= _MAX_JOB_BYTES:
                job = self.fingerprint(bytes(value), needs_id=needs_id)
                if job:
                    self.buckets[job[0]] = (self.buckets.get(job[0], b"") + job)[-_BUCKET_BYTES:]
                    has_added = True
        return has_added

    def has(self, job: bytes) -> bool:
        return bool(job) and job in self.buckets.get(job[0], b"")

    def remove(self, job: bytes) -> None:
        self.buckets[job[0]] = self.buckets[job[0]].replace(job, b"", 1)
