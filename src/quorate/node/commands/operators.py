"""The commands on the port of an embedded node, which is only for operators.

The list names what is allowed. None of these commands writes through the log, so nothing that
arrives on the port can reach the program's state machine.
"""

from quorate.node.commands.cluster.administration import ADMINISTRATION
from quorate.node.commands.cluster.backup import BACKUPS
from quorate.node.commands.cluster.discovery import DISCOVERY
from quorate.node.commands.connection.basics import CONNECTION
from quorate.node.commands.connection.login import LOGIN
from quorate.node.parsing.table import CommandTable

OPERATOR_TABLE = CommandTable(
    [
        CONNECTION.commands[b"PING"],
        CONNECTION.commands[b"QUIT"],
        *(
            command
            for family in (LOGIN, DISCOVERY, ADMINISTRATION, BACKUPS)
            for command in family.commands.values()
        ),
    ],
    refusal="this node is embedded in a program and has no keys. Its port serves only operators: "
    "`quorate status`, `explain`, `member`, `compare`, `snapshot` and `backup`",
)
