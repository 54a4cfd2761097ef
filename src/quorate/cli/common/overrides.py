"""Reports settings that have no effect, because a source with a higher precedence sets them too."""

import logging

import click
from click.core import ParameterSource

from quorate.cli.common.parameters import variable_in_use

log = logging.getLogger("quorate")


def log_overridden_settings(ctx: click.Context) -> None:
    """Logs each overridden setting that differs. Values are left out, since some are secret."""
    for option in ctx.command.params:
        if option.name not in ctx.params:
            continue
        variable = f"the environment variable {variable_in_use(option)}"
        in_file = f"{option.name} in {ctx.params.get('config')}"
        others = {in_file: (ctx.default_map or {}).get(option.name)}
        match ctx.get_parameter_source(option.name):
            case ParameterSource.COMMANDLINE:
                winner = option.opts[0]
                others[variable] = option.value_from_envvar(ctx)
            case ParameterSource.ENVIRONMENT:
                winner = variable
            case _:
                continue
        for source, value in others.items():
            if value is not None and not _is_in_effect(ctx, option, value):
                log_override(source, winner)


def log_override(source: str, winner: str) -> None:
    log.warning("%s has no effect, because %s overrides it", source, winner)


def _is_in_effect(ctx: click.Context, option: click.Parameter, value: object) -> bool:
    assert option.name is not None
    try:
        return bool(option.type_cast_value(ctx, value) == ctx.params[option.name])
    except click.BadParameter:
        return False
