"""DNS SRV lookups (RFC 2782). The first lookup imports dnspython."""

from __future__ import annotations

from typing import Any, NamedTuple


class NoRecords(Exception):
    """A lookup failed or found nothing; the text says why."""


class Record(NamedTuple):
    scheme: str
    host: str
    port: int
    priority: int
    weight: int

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.host}:{self.port}"


def resolve(name: str, scheme: str = "") -> list[Record]:
    """Return the records of `name`, the preferred ones first. Raises NoRecords."""
    import dns.exception
    import dns.resolver

    try:
        answer: Any = dns.resolver.resolve(name, "SRV")
    except dns.exception.DNSException as error:
        raise NoRecords(f"lookup {name}: {error}") from None
    records = [
        Record(scheme, str(row.target).rstrip("."), row.port, row.priority, row.weight)
        for row in answer
    ]
    return sorted(records, key=lambda one: (one.priority, -one.weight, one.port, one.host))


def members(service: str, suffix: str, domain: str, *, tls_only: bool = False) -> list[Record]:
    """Return the records of `_<service>-ssl[-<suffix>]._tcp.<domain>`, then those without `-ssl`.

    Raises NoRecords if there are none at all.
    """
    rest = f"{'-' + suffix if suffix else ''}._tcp.{domain}"
    names = {"https": f"_{service}-ssl{rest}"} | ({} if tls_only else {"http": f"_{service}{rest}"})
    found: list[Record] = []
    problems: list[str] = []
    for scheme, name in names.items():
        try:
            found += resolve(name, scheme)
        except NoRecords as error:
            problems.append(str(error))
    if not found:
        raise NoRecords(f"dns lookup errors: {' and '.join(problems)}")
    return found
