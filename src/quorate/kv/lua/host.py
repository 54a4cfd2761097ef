"""The interface between the Lua sandbox and its caller: the `Host`, and each level's `Rules`."""

from typing import Final, NamedTuple

from mypy_extensions import mypyc_attr

from quorate.kv.errors import RefusedError
from quorate.protocol.replies import Reply

MAX_SCRIPT_STEPS: Final = 160_000
"""The budget of a script at level 6."""


class Rules(NamedTuple):
    """The sandbox settings that differ between feature levels.

    Attributes:
        first_files: the Lua files in `limits/` that are loaded before the libraries.
        codec_files: the Lua files in `libraries/` for JSON and MessagePack.
        interface_files: the Lua files in `interface/` for calls, results and runs.
        last_files: the Lua files in `limits/` that are loaded after the interface files.
        units_per_step: the sandbox's work units per step. A plain instruction costs about 1 unit.
        max_source_bytes: the maximum source length.
        max_compile_steps: the work limit for compiling one source.
        max_repetitions: the maximum number of repetitions in a pattern.
        units_at_once: if a reply costs more than this, its tables are filled with pause points,
            which changes their layout.
        counts_memory: whether memory has its own limit.
        has_shortcuts: whether calls and guards use the fast paths in `calls.lua` and
            `shortcuts.lua`, which change the instruction counts.
        spare_compile_steps: extra work allowed for inserting guards and counters, a phase that has
            pause points. It lets sources from an earlier level still compile at the higher prices.
        prices_prefixes: see `SimilarStrings`.
        has_formulas: whether work is priced by formula instead of by a hook. If not, `sources`
            prefers the Lua files in `frozen/`.
        keeps_bytes: whether errors and statuses keep bytes that are not valid UTF-8.
    """

    first_files: tuple[str, ...]
    codec_files: tuple[str, ...]
    interface_files: tuple[str, ...]
    last_files: tuple[str, ...]
    units_per_step: int
    max_source_bytes: int
    max_compile_steps: int
    max_repetitions: int
    units_at_once: int
    counts_memory: bool
    has_shortcuts: bool
    spare_compile_steps: int = 0
    prices_prefixes: bool = False
    has_formulas: bool = False
    keeps_bytes: bool = False


LEVEL_6: Final = Rules(
    first_files=("level_6",),
    codec_files=("json_encoder_6", "json_decoder_6", "cmsgpack_6"),
    interface_files=("calls_6", "results_6"),
    last_files=(),
    units_per_step=15,
    max_source_bytes=256 * 1024,
    max_compile_steps=140_000,
    max_repetitions=200,
    units_at_once=2**31,
    counts_memory=False,
    has_shortcuts=False,
)
LEVEL_7: Final = Rules(
    first_files=("budget", "memory", "priced_calls", "long_calls", "removals"),
    codec_files=("json_encoder", "json_decoder", "cmsgpack"),
    interface_files=("calls", "results"),
    last_files=("survey", "level_7", "shortcuts"),
    units_per_step=8,
    max_source_bytes=2 * 1024 * 1024,
    max_compile_steps=1_500_000,
    max_repetitions=5_000,
    units_at_once=20_000,
    counts_memory=True,
    has_shortcuts=True,
)
LEVEL_8: Final = LEVEL_7._replace(
    first_files=("meter", *LEVEL_7.first_files[1:]),
    interface_files=(*LEVEL_7.interface_files, "frame", "kept_functions"),
    last_files=(*LEVEL_7.last_files, "collisions", "dead_keys", "stacks", "level_8"),
    spare_compile_steps=LEVEL_7.max_compile_steps,
    prices_prefixes=True,
    has_formulas=True,
    keeps_bytes=True,
)


@mypyc_attr(native_class=False)  # its base class is not compiled
class LimitError(RefusedError):
    """A script reached a limit. The script cannot catch this, and must be rolled back."""


class Registered(NamedTuple):
    """A function that a library has registered."""

    name: bytes
    description: bytes | None
    flags: tuple[str, ...]


@mypyc_attr(allow_interpreted_subclasses=True)
class Host:
    """Everything outside the sandbox that a script can reach.

    This is a base class because compiled code would look up a protocol's attributes by name.

    Attributes:
        steps: the work so far. Both the sandbox and the commands add to it.
        max_steps: a script ends when `steps` passes this number.
        max_bytes: the limit on its counted memory, since level 7.
    """

    steps: int
    max_steps: int
    max_bytes: int

    @property
    def seed(self) -> int:
        """The seed for `math.random`, which is the same on every node."""
        raise NotImplementedError

    def call(self, arguments: list[bytes], /) -> Reply:
        """Executes a command. Returns its error as a reply, or raises `LimitError`."""
        raise NotImplementedError

    def may_call(self, arguments: list[bytes], /) -> bool | None:
        """Returns whether the user has the permissions; None if there is no such command."""
        raise NotImplementedError

    def log(self, severity: int, text: bytes, /) -> None:
        """Handles a line of `redis.log`, with a severity from 0 (debug) to 3 (warning)."""
        raise NotImplementedError
