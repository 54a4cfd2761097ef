"""Records the log of level 1 with the code of the first release, which defines that level.

.venv/bin/python -m tests.replica.recorded_logs.level1
"""

import subprocess

from tests.integration.compatibility.released import released_python

if __name__ == "__main__":
    module = "tests.replica.recorded_logs.released_code"
    subprocess.run([*released_python(), "-m", module], check=True)
