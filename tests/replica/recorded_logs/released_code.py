"""Records the log of level 1. It runs in the code of the first release; see `level1`."""

from tests.replica.recorded_logs.log import SETTINGS, Recorder, execute_commands, use_sessions

from quorate.kv.definitions import Table
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable

for name, (max_value_bytes, limits) in SETTINGS.items():
    log = Recorder(ReplicatedState(Table(max_value_bytes), SessionTable(limits)))
    execute_commands(log)
    use_sessions(log)
    log.save(1, name)
