"""The options with which a tool repeats a set-up command, and reads its result."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable
from contextlib import redirect_stdout
from functools import partial, wraps

import click

from corum.client.errors import ClientError
from corum.common.values import JsonObject
from corum.home.trust.refusal import Refused

Prediction = Callable[..., Iterable[str]]


def repeatable(
    if_needed: str, predict: Prediction
) -> Callable[[Callable[..., JsonObject]], Callable[..., None]]:
    """Add --if-needed with this help, --check and --json, to a command that returns its result.

    With --json, standard output has only the result, and the usual text goes to standard error.
    """

    def decorate(command: Callable[..., JsonObject]) -> Callable[..., None]:
        @click.option("--if-needed", is_flag=True, help=if_needed)
        @click.option("--check", is_flag=True, help="only say what --if-needed would change")
        @click.option("--json", "as_json", is_flag=True, help="print a JSON object with `changed`")
        @wraps(command)
        def reporting(as_json: bool, check: bool, if_needed: bool, **options: object) -> None:
            run = partial(_check, predict) if check else partial(command, if_needed=if_needed)
            if not as_json:
                run(**options)
                return
            with redirect_stdout(sys.stderr):
                result = run(**options)
            click.echo(json.dumps(result, indent=2))

        return reporting

    return decorate


def _check(predict: Prediction, **options: object) -> JsonObject:
    try:
        changes = list(predict(**options))
    except (Refused, ClientError, OSError) as error:
        raise click.ClickException(str(error)) from None
    click.echo("\n".join(f"Would {change}." for change in changes) or "Nothing would change.")
    return {"changed": bool(changes), "changes": changes}


def prints_json() -> bool:
    return click.get_current_context().params["as_json"]
