"""Every fuzz target with inputs from Hypothesis, and with earlier findings.

`make fuzz` searches longer, guided by coverage. It prints its findings as lines for `FOUND`.
"""

import time
import tracemalloc

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.fuzz.choices import Choices
from tests.fuzz.targets import TARGETS, Target

EXAMPLES = {
    "client": 30,
    "commands": 10,
    "forwarded": 20,
    "peer": 20,
    "cluster_file": 60,
    "config_file": 60,
}
"""Examples for slow targets, if Hypothesis tries 100 by default."""
OF_THE_OTHERS = 60

PROCESSOR_S = 2.0
"""The limit for one input."""
PROCESSOR_OF_NODES_S = 20.0
"""The limit for one input of a target that runs whole nodes."""

MEMORY_BYTES = 512 * 1024
"""The limit on the memory of a parser for the inputs in `HUGE`."""

FOUND = [
    ("status", b'{"id":1,"role":"\xff"'),
    ("status", b'{"x":' + b"[" * 5000),
    ("cluster_file", b'{"cluster_id":"\xff"'),
    ("config_file", b"id = " + b"1" * 5000),
    ("config_file", b"id = " + b"[" * 5000),
]
"""Inputs that once failed."""


def inputs_for(target: Target) -> st.SearchStrategy[bytes]:
    """Random bytes, and combinations of edited and unedited seeds."""
    anything = st.binary(max_size=200)
    if not target.seeds:
        return anything
    seed = st.sampled_from(target.seeds)
    edited = st.builds(lambda valid, script: Choices(script).edited(valid), seed, anything)
    joined = st.lists(seed | edited, max_size=4).map(b"".join)
    return anything | seed | edited | joined


def run_in_time(name: str, data: bytes) -> None:
    begun = time.process_time()
    TARGETS[name].run(data)
    bound = (
        PROCESSOR_OF_NODES_S if name in {"client", "forwarded", "logins", "peer"} else PROCESSOR_S
    )
    assert time.process_time() - begun < bound


@pytest.mark.long
@pytest.mark.hypothesis  # for `make soak`; Hypothesis marks only the tests that it decorates
@pytest.mark.parametrize("name", TARGETS)
def test_any_input_is_harmless(name):
    target = TARGETS[name]

    @settings(max_examples=EXAMPLES.get(name, OF_THE_OTHERS) * settings().max_examples // 100)
    @given(inputs_for(target))
    def tried(data: bytes) -> None:
        run_in_time(name, data)

    tried()


@pytest.mark.parametrize(("name", "data"), FOUND, ids=lambda value: repr(value)[:20])
def test_earlier_findings(name, data):
    run_in_time(name, data)


HUGE = {
    "requests": [
        b"*65536\r\n" * 5,
        b"*1152921504606846976\r\n",
        b"*1\r\n$1152921504606846976\r\n",
        b"*20\r\n" + b"$0\r\n\r\n" * 19,
        b"*1\r\n" * 30_000,
        b"x " * 30_000,
    ],
    "replies": [
        b"*2000\r\n",
        b"*1\r\n" * 30_000,
        b"$1152921504606846976\r\n",
        b"+" + b"x" * 60_000,
    ],
    "stranger": [
        TARGETS["stranger"].seeds[0][:8] + b"\xff\xff\xff\xff\0\0\0\0\x01",
        TARGETS["stranger"].seeds[0] + b"\xff\xff\xff\xff\0\0\0\0\x03",
    ],
    "status": [
        b'{"x":' * 20_000,
        b'{"id":' + b"1" * 60_000,
    ],
    "messages": [
        b"\x97\x05\x01\x01\x01\x01\x01\xdd\xff\xff\xff\xff",
        b"\x94\x09\x01\x01\xc6\xff\xff\xff\xff",
        b"\x91" * 60_000,
        b"\xdf\xff\xff\xff\xff",
    ],
}


@pytest.mark.long
@pytest.mark.parametrize("name", HUGE)
def test_announced_sizes_take_no_memory(name):
    for data in HUGE[name]:
        run_in_time(name, data)
        tracemalloc.start()
        try:
            TARGETS[name].run(data)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert peak < MEMORY_BYTES, data[:40]
