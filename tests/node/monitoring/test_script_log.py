"""`redis.log` neither floods the log of a node nor forges its lines."""

from quorate.node.monitoring.log_lines import ScriptLog


def test_lines_are_quoted_and_limited():
    log = ScriptLog()
    for now, count in ((0, 70), (1, 30), (2, 0), (1_000_000, 70)):
        lines = [log.line_for(b"a\nb", now) for _ in range(70)]
        assert lines == [r"a script logs 'a\nb'"] * count + [None] * (70 - count)
