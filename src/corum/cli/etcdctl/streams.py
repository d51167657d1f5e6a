"""Iterators over streaming responses."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from corum.client._sync.runtime import RpcError
from corum.client.errors import DEADLINE_EXCEEDED, DEADLINE_TEXT, ClientError, from_status

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

    from corum.cli.etcdctl.context import Context
    from corum.client._sync.watching import Watching
    from corum.client.methods import Method
    from corum.client.watch_state import Response

    T = TypeVar("T", bound=Message)

LOOK_UP_S = 1.0  # a watch that is silent this long checks for connection errors
SILENCE_MAX_S = 600.0  # a member reads a whole snapshot or range before it sends the first byte


def responses(context: Context, watching: Watching) -> Iterator[Response]:
    """Yield a watch's responses until it is closed, logging outages. Raises ClientError."""
    while True:
        try:
            response = watching.receive(LOOK_UP_S)
        except ClientError:
            raise
        except TimeoutError:
            context.report_outage()
            continue
        if response is None:
            return
        yield response


def messages(context: Context, method: Method[T], request: Message) -> Iterator[T]:
    """Yield a server stream's messages, with backpressure. Raises ExitError if it breaks.

    An explicit --command-timeout limits the wait for each message.
    """
    silence_s = context.timeout_s if "command-timeout" in context.values.changed else SILENCE_MAX_S
    stream = context.session.download(method, request)
    try:
        while True:
            data = stream.receive(silence_s)
            if data is None:
                return
            yield method.decode(data)
    except RpcError as error:
        raise context.failure(context.session.download_failure(stream, error)) from None
    except TimeoutError:
        why = f"the member sent nothing for {silence_s:g} s"
        raise context.failure(from_status(DEADLINE_EXCEEDED, DEADLINE_TEXT, detail=why)) from None
