"""The options of `quorate serve`, from the command line, the environment and the file."""

import math
from pathlib import Path

import click
import msgspec
import pytest

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.node_options import ConfigError
from quorate.cli.common.parameters import Size
from quorate.cli.serve.options import ServeOptions, fitted_server_config, server_config
from quorate.cli.serve.serve import serve
from quorate.lab.kv.setups import DEFAULTS
from quorate.raft.configuration import Member, NodeId
from quorate.raft.settings import Settings
from quorate.replica.settings import NEVER, SnapshotSettings
from quorate.server.ports.listening import UnixSocketSettings

pytestmark = pytest.mark.lowest_versions

MEMBERS = (
    "1=127.0.0.1:8001,127.0.0.1:7001",
    "2=127.0.0.1:8002,127.0.0.1:7002",
    "3=127.0.0.1:8003,127.0.0.1:7003",
)


def options(*arguments):
    """Parses options as `quorate serve` does."""
    context = serve.make_context("serve", list(arguments))
    return msgspec.convert(context.params, ServeOptions)


def with_members(*more):
    flags = [flag for member in MEMBERS for flag in ("--member", member)]
    return ["--id", "1", "--data-dir", "d", *flags, *more]


def refusal(*arguments):
    with pytest.raises(ConfigError) as caught:
        server_config(options(*arguments))
    text = str(caught.value)
    assert "\n" not in text
    return text


# ---------------------------------------------------------------------- sources


@pytest.fixture
def config_file(tmp_path, monkeypatch):
    for name in (
        "ID",
        "DATA_DIR",
        "CLIENT",
        "PEER",
        "MEMBERS",
        "HEARTBEAT_MS",
        "CONFIG",
        "MAX_RAFT_STATE",
    ):
        monkeypatch.delenv(f"QUORATE_{name}", raising=False)
    return tmp_path / "node.toml"


def test_all_options_from_the_file(config_file):
    config_file.write_text(
        f"""
        id = 2
        data_dir = "/var/lib/quorate"
        members = {list(MEMBERS)}
        insecure = true
        election_timeout_ms = 900
        heartbeat_ms = 90
        command_timeout_s = 2
        sentinel_name = "jobs"
        extended_redis_compatibility = true
        cluster_enabled = true
        keep_level = true
        shed_with_loading = true
        max_connections = 7
        max_key_bytes = 8
        max_value_bytes = 9
        max_raft_state = 10
        """
    )
    config = server_config(options("--config", str(config_file)))
    assert (config.node, config.data_dir) == (2, "/var/lib/quorate")
    assert (config.client_address, config.peer_address) == ("127.0.0.1:7002", "127.0.0.1:8002")
    assert config.settings.raft.election_timeout_us == 900_000
    assert config.settings.raft.heartbeat_interval_us == 90_000
    assert config.settings.limits.command_timeout_us == 2_000_000
    assert config.settings.sentinel_names == [b"jobs", b"mymaster"]
    assert config.settings.is_named_redis
    assert config.settings.is_cluster_enabled
    assert config.settings.keeps_level
    assert config.settings.limits.sheds_with_loading
    assert config.settings.limits.max_connections == 7
    assert config.settings.limits.max_key_bytes == 8
    assert config.settings.limits.max_value_bytes == 9
    assert config.settings.snapshots.max_raft_state == 10


@pytest.mark.parametrize("name", ["", "two words", "\udcff"])
def test_name_for_sentinel_is_one_word(name):
    with pytest.raises(click.BadParameter, match="not one word"):
        options(*with_members("--sentinel-name", name))


def test_precedence(config_file, monkeypatch):
    config_file.write_text('id = 1\ndata_dir = "from-file"\nheartbeat_ms = 11')
    monkeypatch.setenv("QUORATE_CONFIG", str(config_file))
    monkeypatch.setenv("QUORATE_DATA_DIR", "from-environment")
    monkeypatch.setenv("QUORATE_HEARTBEAT_MS", "22")
    found = options("--heartbeat-ms", "33")
    assert (found.id, found.data_dir, found.heartbeat_ms) == (1, "from-environment", 33)
    assert found.election_timeout_ms == Settings().election_timeout_us // 1000


def test_the_lab_s_defaults_variant_has_a_server_s_settings():
    settings = server_config(options(*with_members())).settings
    assert (settings.raft, settings.snapshots) == (DEFAULTS.raft, DEFAULTS.snapshots)


def test_members_from_the_environment(config_file, monkeypatch):
    config_file.write_text('id = 1\ndata_dir = "d"\nmembers = ["9=a:1,b:1"]')
    monkeypatch.setenv("QUORATE_MEMBERS", " ".join(MEMBERS))
    assert options("--config", str(config_file)).members == MEMBERS


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("idd = 1", "unknown field `idd`. The valid keys are id, data_dir"),
        ('initialize = "c"', "unknown field `initialize`"),
        ('id = "1"', r"Expected `int.*\$\.id"),
        ("id = ", "is not TOML: Invalid value"),
        ("\ndata_dir = \u201cd\u201d", r"at line 2, column 12.* with plain quotes"),
        pytest.param("#" * 2**20 + "\n", "it has more than 1 MiB", id="too large"),
        # These caused tracebacks: tomllib passes on errors of Python's own parsers.
        ("id = " + "1" * 5000, "is not TOML: Exceeds the limit"),
        ("id = " + "[" * 100_000, "is not TOML: maximum recursion depth"),
    ],
)
def test_invalid_files(config_file, text, message):
    config_file.write_text(text)
    with pytest.raises(CommandFailure, match=message) as caught:
        options("--config", str(config_file))
    assert str(config_file) in str(caught.value)
    assert caught.value.status is ExitStatus.USAGE


def test_lists_as_one_string(config_file):
    config_file.write_text(f'id = 1\ndata_dir = "d"\nmembers = "{" ".join(MEMBERS)}"')
    found = server_config(options("--config", str(config_file)))
    assert found == server_config(options(*with_members()))
    config_file.write_text('id = 1\ndata_dir = "d"\njoin = "127.0.0.1:1, 127.0.0.1:2"')
    own = ("--client=127.0.0.1:7001", "--peer=127.0.0.1:8001")
    found = server_config(options("--config", str(config_file), *own))
    assert found.join == ("127.0.0.1:1", "127.0.0.1:2")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_encodings_and_line_ends(config_file, encoding, end):
    text = end.join(("id = 7", 'data_dir = "/dätä"', ""))
    mark = "\ufeff" if encoding.endswith("-be") else ""
    config_file.write_bytes((mark + text).encode(encoding))
    found = options("--config", str(config_file))
    assert (found.id, found.data_dir) == (7, "/dätä")


def test_an_unsupported_encoding(config_file):
    config_file.write_bytes('id = 7\ndata_dir = "/dätä"'.encode("latin-1"))
    with pytest.raises(CommandFailure) as caught:
        options("--config", str(config_file))
    assert str(caught.value) == (
        f"cannot read the configuration file {config_file}: it is not text in UTF-8 or UTF-16: "
        "save it as UTF-8"
    )
    assert caught.value.status is ExitStatus.USAGE


def test_a_missing_file(config_file):
    with pytest.raises(CommandFailure, match="No such file") as caught:
        options("--config", str(config_file))
    assert caught.value.status is ExitStatus.FAILED


@pytest.mark.parametrize("number", ["0", "-1", "one"])
def test_invalid_node_numbers(number):
    with pytest.raises(click.BadParameter) as caught:
        options("--id", number, "--data-dir", "d")
    assert "--id" in caught.value.format_message()


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("0", 0),
        ("1", 1),
        ("67108864", 64 * 2**20),
        ("4KiB", 4096),
        ("64MiB", 64 * 2**20),
        ("64 mib", 64 * 2**20),
        ("2GiB", 2 * 2**30),
        ("never", NEVER),
        ("-1", NEVER),
    ],
)
def test_sizes_from_all_sources(config_file, monkeypatch, text, size):
    def found(*arguments):
        config = server_config(options(*with_members(*arguments)))
        return config.settings.snapshots.max_raft_state

    assert found() == SnapshotSettings().max_raft_state
    assert found("--max-raft-state", text) == size
    config_file.write_text(f'max_raft_state = "{text}"')
    assert found("--config", str(config_file)) == size
    monkeypatch.setenv("QUORATE_MAX_RAFT_STATE", text)
    assert found() == size


def test_never_means_no_limit_on_the_log_that_is_held_for_the_archive():
    """It meant that nothing was held, so the archive got a gap with the next snapshot."""

    def held(text):
        given = options(*with_members("--archive=folder", f"--archive-hold={text}"))
        return server_config(given).settings.raft.max_held_bytes

    assert (held("0"), held("1KiB")) == (0, 1024)
    assert held("never") > 2**50


@pytest.mark.parametrize(
    "key",
    [
        *("max_key_bytes", "max_value_bytes", "max_spool_bytes"),
        *("memory", "maxmemory", "max_raft_state", "archive_hold"),
    ],
)
@pytest.mark.long
def test_every_size_accepts_units(config_file, key):
    sizes = {"2mb": 2**21, "2 MiB": 2**21, "2Mi": 2**21, "2m": 2_000_000, "1.5KB": 1536, "7b": 7}
    for text, size in {**sizes, "1_000": 1000, "+5": 5, "0.0001k": 1}.items():
        config_file.write_text(f'{key} = "{text}"')
        assert getattr(options(*with_members("--config", str(config_file))), key) == size


@pytest.mark.parametrize("line", ["maxmemory=200mb", "maxmemory = 200mb  # as in Redis"])
def test_size_without_quotes_is_corrected(config_file, line):
    config_file.write_text(f"id = 1\n{line}\n")
    with pytest.raises(CommandFailure, match='maxmemory = "200mb"'):
        options("--config", str(config_file))


@pytest.mark.parametrize("text", ["0", "1tb"])
def test_size_outside_its_range(text):
    with pytest.raises(click.BadParameter, match=f"^{text} is not in the range 1 to 64MiB"):
        options(*with_members(f"--max-value-bytes={text}"))


def test_size_beyond_64_bits():
    """Earlier releases accept such a size, which an entry cannot hold."""
    assert Size().convert("99999999TiB", None, None) == 2**63 - 1


@pytest.mark.parametrize("text", ["", "-2", "64MBs", "1,5gb", "1.5", "MiB", "9" * 16, "1e6", "n"])
def test_invalid_sizes(text):
    with pytest.raises(click.BadParameter) as caught:
        options(*with_members(f"--max-raft-state={text}"))
    assert "--max-raft-state" in caught.value.format_message()


# ---------------------------------------------------------------------- valid options


def test_members_are_ordered_by_id():
    arguments = ["--id=2", "--data-dir=d"] + [f"--member={text}" for text in reversed(MEMBERS)]
    assert server_config(options(*arguments)).members == tuple(
        Member(NodeId(node), f"127.0.0.1:{8000 + node}", f"127.0.0.1:{7000 + node}")
        for node in (1, 2, 3)
    )


@pytest.mark.parametrize(
    "typed",
    [
        (" ".join(MEMBERS),),
        (",".join(MEMBERS),),
        (";".join(MEMBERS) + ";",),
        tuple(member.replace("=", " = ").replace(",", ", ") for member in MEMBERS),
        tuple(f'"{member}"' for member in MEMBERS),
        tuple(member.replace(",127", ",redis://127") for member in MEMBERS),
    ],
)
def test_forms_of_the_member_option(typed):
    flags = [f"--member={text}" for text in typed]
    config = server_config(options("--id=1", "--data-dir=d", *flags, "--client=127.0.0.1:7001/"))
    assert config == server_config(options(*with_members()))


def test_lists_in_the_join_option():
    own = ("--id=4", "--data-dir=d", "--client=http://127.0.0.1:7004/", "--peer=127.0.0.1:8004 ")
    config = server_config(options(*own, "--join=127.0.0.1:7001, 127.0.0.1:7002", "--join=[::1]:1"))
    assert config.join == ("127.0.0.1:7001", "127.0.0.1:7002", "[::1]:1")
    assert (config.client_address, config.peer_address) == ("127.0.0.1:7004", "127.0.0.1:8004")


def test_addresses_without_members():
    config = server_config(
        options("--id=4", "--data-dir=d", "--client=[::1]:7001", "--peer=localhost:8001")
    )
    assert (config.client_address, config.peer_address) == ("[::1]:7001", "localhost:8001")
    assert config.members == ()


def test_append_timeout():
    for timeout_ms in (50, 500, 5000):
        settings = server_config(
            options(*with_members("--election-timeout-ms", str(timeout_ms), "--heartbeat-ms=10"))
        ).settings.raft
        assert settings.append_timeout_us == settings.election_timeout_us // 2
    assert Settings().append_timeout_us == Settings().election_timeout_us // 2


# ---------------------------------------------------------------------- contradictions


def test_two_members_with_one_id():
    text = refusal(*with_members("--member", "2=127.0.0.1:8009,127.0.0.1:7009"))
    assert text == "two members have the id 2: give each member its own id"


@pytest.mark.parametrize(
    "member",
    [
        "4=127.0.0.1:8002,127.0.0.1:7004",
        "4=127.0.0.1:8004,127.0.0.1:7002",
        "4=127.0.0.1:7002,127.0.0.1:7004",
        "4=127.0.0.1:8004,127.0.0.1:8004",
    ],
)
def test_two_members_with_one_address(member):
    assert "occurs twice among the members" in refusal(*with_members("--member", member))


def test_a_node_that_is_no_member():
    text = refusal(*with_members("--id", "4"))
    assert text.startswith("node 4 is not among the members (1, 2, 3): add a --member")


@pytest.mark.parametrize(
    ("option", "known"), [("--client", "127.0.0.1:7001"), ("--peer", "127.0.0.1:8001")]
)
def test_addresses_that_contradict_members(option, known):
    text = refusal(*with_members(option, "127.0.0.1:9999"))
    assert text.startswith(f"{option} 127.0.0.1:9999 contradicts the --member of node 1")
    assert known in text
    assert server_config(options(*with_members(option, known))).node == 1


def test_one_address_for_clients_and_peers():
    text = refusal("--id=1", "--data-dir=d", "--client=127.0.0.1:7001", "--peer=127.0.0.1:7001")
    assert text.startswith("this node's client and peer address are both 127.0.0.1:7001")


@pytest.mark.parametrize("option", ["--client", "--peer"])
def test_a_joining_node_needs_its_address(option):
    own = {"--client": "127.0.0.1:7001", "--peer": "127.0.0.1:8001", option: "0.0.0.0:9"}
    addresses = [f"{name}={address}" for name, address in own.items()]
    arguments = ("--id=1", "--data-dir=d", *addresses, "--insecure")
    text = refusal(*arguments, "--join=127.0.0.1:7002")
    assert text.startswith(
        f"{option}: 0.0.0.0:9 stands for all addresses of a machine, so no other"
    )
    assert server_config(options(*arguments)).node == 1, (
        "a node that is a member already may be started so"
    )


@pytest.mark.parametrize("address", ["0.0.0.0:9", "[::]:9", "0:9", "[::ffff:0.0.0.0]:9"])
@pytest.mark.parametrize("place", ["127.0.0.1:8,{}", "{},127.0.0.1:8"])
def test_a_founding_node_needs_its_address(address, place):
    arguments = ("--id=1", "--data-dir=d", f"--member=1={place.format(address)}", "--insecure")
    text = refusal(*arguments, "--initialize=c")
    assert text.startswith(f"--member: {address} stands for all addresses of a machine, so no oth")
    assert "Use --listen-client and --listen-peer to set where it listens" in text
    assert server_config(options(*arguments)).node == 1, "an existing cluster may be started so"


def test_listen_addresses(config_file):
    config_file.write_text('listen_client = ["127.0.0.1:7001", "[::1]:7001"]')
    node = ("--id=1", "--data-dir=d", "--member=1=far.example:1,far.example:2")
    listen = ("--listen-peer=127.0.0.1:8001", f"--config={config_file}")
    config = server_config(options(*node, *listen))
    assert (config.client_address, config.peer_address) == ("far.example:2", "far.example:1")
    assert config.listen_client == ("127.0.0.1:7001", "[::1]:7001")
    assert config.listen_peer == ("127.0.0.1:8001",)


def test_public_listen_addresses_need_insecure():
    node = ("--id=1", "--data-dir=d", "--client=127.0.0.1:7001", "--peer=127.0.0.1:8001")
    listen = ("--listen-client=127.0.0.1:7001", "--listen-client=0.0.0.0:7002")
    text = refusal(*node, *listen)
    assert text.startswith("--listen-client 0.0.0.0:7002 is reachable from other machines")
    server_config(options(*node, *listen, "--insecure"))


@pytest.mark.parametrize("listen", ["127.0.0.1:7001", "0.0.0.0:7001", "[::]:7001"])
def test_one_listen_port_for_clients_and_peers(listen):
    node = ("--id=1", "--data-dir=d", "--client=127.0.0.1:7001", "--peer=127.0.0.1:8001")
    text = refusal(*node, f"--listen-peer={listen}", "--insecure")
    assert text.startswith("this node cannot listen on port 7001 for both clients and other nodes")


def test_too_many_members():
    members = [f"--member={n}=127.0.0.1:{8000 + n},127.0.0.1:{9000 + n}" for n in range(1, 66)]
    text = refusal("--id=1", "--data-dir=d", "--initialize=c", *members)
    assert text == "65 members are too many: a cluster has at most 64"
    server_config(options("--id=1", "--data-dir=d", "--initialize=c", *members[:-1]))


def test_no_address():
    assert "give --client and --peer" in refusal("--id=1", "--data-dir=d")


@pytest.mark.parametrize("heartbeat_ms", ["500", "501"])
def test_heartbeats_that_are_too_slow(heartbeat_ms):
    text = refusal(*with_members("--heartbeat-ms", heartbeat_ms))
    assert text.startswith(f"a heartbeat every {heartbeat_ms} ms comes too late")


@pytest.mark.parametrize(
    "address", ["0.0.0.0:7001", "192.0.2.1:7001", "[::]:7001", "host.example:7001"]
)
def test_public_addresses_need_insecure(address):
    member = f"1=127.0.0.1:8001,{address}"
    arguments = ("--id=1", "--data-dir=d", "--member", member)
    assert f"--client {address} is reachable from other machines" in refusal(*arguments)
    assert server_config(options(*arguments, "--insecure")).client_address == address


@pytest.mark.parametrize("address", ["127.0.0.1:7001", "127.8.9.1:7001", "[::1]:7", "localhost:1"])
def test_loopback_addresses_need_no_insecure(address):
    arguments = ("--id=1", "--data-dir=d", "--peer=127.0.0.1:8001", "--client", address)
    assert server_config(options(*arguments)).client_address == address


@pytest.mark.parametrize(
    "member",
    [
        "",
        "1",
        "0=127.0.0.1:1,127.0.0.1:2",
        f"{2**31}=127.0.0.1:1,127.0.0.1:2",
        f"{'9' * 5000}=127.0.0.1:1,127.0.0.1:2",
        "one=127.0.0.1:1,127.0.0.1:2",
        "1=127.0.0.1:1",
        "1=127.0.0.1:1,",
        "1=127.0.0.1:1,127.0.0.1:99999",
        "1=127.0.0.1:1,127.0.0.1:2,127.0.0.1:3",
        f"1=127.0.0.1:1,{'x' * 70}:2",
    ],
)
def test_invalid_members(member):
    assert "member" in refusal("--id=1", "--data-dir=d", "--member", member)


def test_an_empty_data_directory_name():
    assert "--data-dir: the directory name is empty" in refusal(*with_members("--data-dir="))


@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("'/data'", "has quotes or spaces around it: remove them"),
        ("/data\n", "has quotes or spaces around it"),
        ("~/data", "the ~ in the directory name '~/data' was not expanded: write the full path"),
    ],
)
def test_unexpanded_data_directory_names(name, problem):
    """`docker --env-file` keeps quotes, and bash keeps the ~ of `--data-dir=~/data`."""
    assert problem in refusal(*with_members(f"--data-dir={name}"))


def test_an_odd_name_that_exists(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("~").mkdir()
    assert server_config(options(*with_members("--data-dir=~"))).data_dir == "~"


def test_a_node_number_that_is_too_large():
    with pytest.raises(click.BadParameter) as caught:
        options("--id", str(2**64), "--data-dir=d")
    assert "--id" in caught.value.format_message()


def test_initialize_needs_members_and_an_id():
    addresses = ("--id=1", "--data-dir=d", "--client=127.0.0.1:1", "--peer=127.0.0.1:2")
    assert "needs the members" in refusal(*addresses, "--initialize=c")
    assert "bad cluster id ''" in refusal(*with_members("--initialize="))
    assert "bad cluster id 'a\\nb'" in refusal(*with_members("--initialize=a\nb"))
    assert "bad cluster id" in refusal(*with_members("--initialize", "x" * 65))


@pytest.mark.parametrize("seconds", ["0", "-1", str(math.inf), str(math.nan)])
def test_invalid_command_timeouts(seconds):
    with pytest.raises(click.BadParameter) as caught:
        options(*with_members("--command-timeout-s", seconds))
    assert "--command-timeout-s" in caught.value.format_message()


# ---------------------------------------------------------------------- memory


def fitted(*arguments, given=()):
    return fitted_server_config(options(*with_members(*arguments)), given=given).settings


def test_plenty_of_memory_lowers_no_limit_and_raises_that_of_replies():
    usual, settings = server_config(options(*with_members())).settings, fitted("--memory=7GiB")
    assert (settings.raft, settings.replica) == (usual.raft, usual.replica)
    assert settings.snapshots.max_raft_state == usual.snapshots.max_raft_state
    assert settings.snapshots.sending_factor == usual.snapshots.sending_factor
    raised = msgspec.structs.replace(usual.limits, max_reply_bytes=2**29)
    assert settings.limits.at_level(7) == raised


def test_a_gibibyte_is_enough_to_read_a_million_members_of_100_bytes():
    assert fitted("--memory=1GiB").limits.at_level(7).max_reply_bytes > 150_000_000


def test_little_memory_lowers_defaults_but_not_what_was_given():
    small = fitted("--memory=160MiB", "--archive=/archive")
    assert small.snapshots.max_raft_state < 8 * 2**20
    assert small.raft.max_held_bytes < 8 * 2**20
    assert small.limits.at_level(7).large_request.max_request_bytes <= 8 * 2**20
    assert small.limits.at_level(7).node_output_bytes < 4 * 2**20
    chosen = fitted("--memory=160MiB", given={"max_raft_state", "max_value_bytes"})
    assert chosen.snapshots.max_raft_state == 64 * 2**20
    limits = chosen.limits.at_level(7)
    assert limits.large_request.max_request_bytes > limits.max_large_value_bytes == 16 * 2**20


def test_little_memory_refuses_and_evicts_no_more_than_before_until_level_7():
    usual, small = server_config(options(*with_members())).settings, fitted("--memory=96MiB")
    before, after = (msgspec.structs.asdict(s.limits.at_level(6)) for s in (usual, small))
    changed = {name for name in before if before[name] != after[name]} - {"fitted"}
    assert changed == {"connection_pending_bytes", "node_pending_bytes", "unchecked_request_bytes"}


def test_memory_and_its_limit_from_the_file(config_file):
    config_file.write_text('memory = "1GiB"\nmaxmemory = 0')
    config = fitted_server_config(options(*with_members("--config", str(config_file))), given=())
    assert (config.memory, config.settings.max_memory) == ((2**30, "--memory"), 0)


def test_too_little_memory_is_refused():
    with pytest.raises(ConfigError, match="at least 96MiB"):
        fitted("--memory=512")
    with pytest.raises(click.BadParameter, match=r"or 1\.5GiB$"):
        fitted("--memory=never")


# ---------------------------------------------------------------------- the Unix socket


def test_unix_socket(monkeypatch):
    monkeypatch.chdir("/")
    assert server_config(options(*with_members())).unix_socket is None
    given = with_members("--unix-socket=run/q.sock")
    assert server_config(options(*given)).unix_socket == UnixSocketSettings("/run/q.sock", 0o600)
    monkeypatch.setenv("QUORATE_UNIX_SOCKET_PERMISSIONS", "0660")
    assert server_config(options(*given)).unix_socket.permissions == 0o660


@pytest.mark.parametrize(
    ("given", "text"),
    [
        (["--unix-socket="], "takes a path"),
        (["--unix-socket=/" + "é" * 52], "has 105 bytes, and the path of a socket may have 103"),
        (["--unix-socket=/d/../d/q.sock", "--data-dir=/d"], "choose a path outside it"),
        (["--unix-socket=/q", "--unix-socket-permissions=888"], "not three octal digits"),
        (["--unix-socket-permissions=660"], "needs --unix-socket"),
    ],
)
def test_wrong_unix_socket(given, text):
    assert text in refusal(*with_members(*given))
