"""The board for Grafana fits Grafana's schema, and Prometheus understands its queries."""

import enum
import itertools
import json
import re
import typing

import pytest
from tests.monitoring.promtool import DEPLOYED, check_names, needs_promtool, promtool

BOARD = json.loads((DEPLOYED / "grafana.json").read_text())
PANELS = BOARD["panels"]
QUERIES = [target["expr"] for panel in PANELS for target in panel.get("targets", ())]
VARIABLES = BOARD["templating"]["list"]


def check_is_kept(given, kept, path):
    """The classes of the schema drop the fields that they do not know."""
    if isinstance(given, dict):
        for name, value in given.items():
            assert name in kept, f"{path}.{name} is not in the schema"
            check_is_kept(value, kept[name], f"{path}.{name}")
    elif isinstance(given, list):
        for number, pair in enumerate(zip(given, kept, strict=True)):
            check_is_kept(*pair, f"{path}[{number}]")
    else:
        assert given == kept, path


def check_types(value):
    """They check no values themselves, but their annotations have the types and the choices."""
    if isinstance(value, list):
        for item in value:
            check_types(item)
    elif hasattr(value, "to_json"):
        for name, hint in typing.get_type_hints(type(value)).items():
            field = getattr(value, name)
            kinds = [kind for kind in typing.get_args(hint) if kind is not type(None)] or [hint]
            if field is not None and len(kinds) == 1 and not isinstance(field, list | dict):
                if isinstance(kinds[0], enum.EnumType):
                    kinds[0](field)
                elif kinds[0] in {bool, int, str}:
                    assert isinstance(field, kinds[0]), name
            check_types(field)


@pytest.mark.long
def test_board_fits_the_schema():
    package = "grafana_foundation_sdk"
    pytest.importorskip(f"{package}.cog.plugins").register_default_plugins()
    board = pytest.importorskip(f"{package}.models.dashboard").Dashboard.from_json(BOARD)
    encoder = pytest.importorskip(f"{package}.cog.encoder").JSONEncoder()
    check_is_kept(BOARD, json.loads(encoder.encode(board)), "board")
    check_types(board)


def test_panels_have_places_and_ids_of_their_own():
    assert len({panel["id"] for panel in PANELS}) == len(PANELS)
    cells = [
        cell
        for place in (panel["gridPos"] for panel in PANELS)
        for cell in itertools.product(
            range(place["x"], place["x"] + place["w"]), range(place["y"], place["y"] + place["h"])
        )
    ]
    assert len(set(cells)) == len(cells)
    assert max(x for x, _ in cells) < 24


def test_queries_name_metrics_and_variables_that_exist():
    for query in QUERIES + [each["query"] for each in VARIABLES if each["type"] == "query"]:
        check_names(query)
    used = set(re.findall(r"\$\{?(\w+)", json.dumps(BOARD)))
    assert used == {"__all", "__rate_interval", *(each["name"] for each in VARIABLES)}


@needs_promtool
def test_queries_parse(tmp_path):
    rules = [
        {"record": f"query:{number}", "expr": query.replace("$__rate_interval", "1m")}
        for number, query in enumerate(QUERIES)
    ]
    path = tmp_path / "rules.yml"
    path.write_text(json.dumps({"groups": [{"name": "board", "rules": rules}]}))
    promtool("check", "rules", path)
