"""`corum console`: serve the web console on this machine, for any cluster."""

from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from corum.cli.corum.connection import cluster_options, connection_of, current_home
from corum.common.system import host_name, loops

if TYPE_CHECKING:
    from corum.apps.console.site import Site
    from corum.client.options import Options


@click.command()
@click.option(
    "--port", type=click.IntRange(0, 65_535), default=0, help="on 127.0.0.1  [default: a free one]"
)
@click.option("--read-only", is_flag=True, help="refuse every change")
@cluster_options
def console(port: int, read_only: bool, **options: Any) -> None:
    """Print a link to the web console, and serve it until stopped.

    It works with corum and with Go's etcd. The link gives its holder this command's permissions.
    """
    import asyncio

    from corum.apps.console.site import Site
    from corum.operations.home.health.overview import overview

    connection = connection_of(options)
    home = current_home()
    _check(connection)
    about_home = partial(overview, home) if home else None
    site = Site(connection, _user(connection), about_home, is_read_only=read_only)
    asyncio.run(_serve(site, port))


def _check(connection: Options) -> None:
    """Raise ClickException unless a member answers. The user can still log in on the page."""
    from corum import Client, errors
    from corum.client.errors import ClientError, DeadlineExceeded

    problem = ""
    with Client.from_options(connection) as client:
        for _ in connection.endpoints:  # a member that hangs uses up a whole attempt
            try:
                client.status()
            except errors.USER_EMPTY, errors.AUTH_PERMISSION_DENIED, errors.USER_NOT_FOUND:
                pass
            except DeadlineExceeded as error:
                problem = str(error)
                continue
            except (ClientError, OSError, ValueError) as error:
                raise click.ClickException(str(error)) from None
            return
    raise click.ClickException(
        f"{problem}\nCheck --endpoints and the certificates, or run `corum doctor`. "
        "On a machine of a secure cluster, use sudo."
    )


def _user(connection: Options) -> str:
    from cryptography.x509 import NameOID

    from corum.operations.doctor.certificates import read_file

    chain = read_file(connection.tls.cert_file if connection.tls else None)
    names = chain[0].subject.get_attributes_for_oid(NameOID.COMMON_NAME) if chain else []
    return connection.user or (str(names[0].value) if names else "")


async def _serve(site: Site, port: int) -> None:
    import asyncio
    import signal

    from corum.apps.http_server import HttpPort

    stopped = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        loops.on_signal(number, stopped.set)
    with closing(HttpPort()) as server:
        try:
            address = server.listen(f"127.0.0.1:{port}", site.answer, private=True)
        except OSError as error:
            raise click.ClickException(f"{error}: choose another --port") from None
        click.echo(f"http://{address}/{site.secret}/console/")
        click.echo(
            "Open this link, and keep it to yourself. Ctrl-C ends the console.\n"
            "From another machine, "
            f"first run: ssh -N -L {address.rpartition(':')[2]}:{address} {host_name()}",
            err=True,
        )
        await stopped.wait()
