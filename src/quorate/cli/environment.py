"""The environment variables of all commands, and warnings about unknown ones."""

import re
from collections.abc import Iterator, Mapping

from quorate.cli.common.parameters import CLUSTER_VARIABLES, variables_of
from quorate.compilation import COMPILE_VARIABLE

_PREFIX = "QUORATE_"
SOURCE_PASSWORD_VARIABLE = "QUORATE_SOURCE_PASSWORD"  # noqa: S105 - its name
TOKEN_VARIABLE = "QUORATE_LOCK_TOKEN"  # noqa: S105 - its name

# Kubernetes sets these variables for each service, and one may be called `quorate`:
# https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables
_SET_BY_KUBERNETES = re.compile(
    r"\w+_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_\w+)?)?)"
)


def unknown_variables(environment: Mapping[str, str]) -> Iterator[str]:
    """Yields a warning for each variable that begins with `QUORATE_` and that no command reads."""
    candidates = [
        name
        for name in sorted(environment)
        if name.startswith(_PREFIX) and not _SET_BY_KUBERNETES.fullmatch(name)
    ]
    known = [COMPILE_VARIABLE, SOURCE_PASSWORD_VARIABLE, TOKEN_VARIABLE]
    known += CLUSTER_VARIABLES.values()
    if set(candidates) <= {*known}:
        return
    # All others belong to `serve` and `proxy`, which are slow to import and rarely needed here.
    from difflib import get_close_matches  # noqa: PLC0415

    from quorate.cli.proxy import proxy  # noqa: PLC0415
    from quorate.cli.serve.options import ADMIN_PASSWORD_VARIABLE  # noqa: PLC0415
    from quorate.cli.serve.serve import serve  # noqa: PLC0415

    known.append(ADMIN_PASSWORD_VARIABLE)
    known += [name for option in (*serve.params, *proxy.params) for name in variables_of(option)]
    for name in candidates:
        if name not in known:
            similar = get_close_matches(name, known, n=1, cutoff=0.8)
            question = f": did you mean {similar[0]}?" if similar else ""
            yield f"the unknown environment variable {name} is ignored{question}"
