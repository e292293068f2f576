"""Queries to the container's resolver, which Postfix asks too."""

from typing import Any, NamedTuple

import dns.exception
import dns.flags
import dns.resolver

TIMEOUT_S = 5
PAYLOAD_BYTES = 1232


class LookupFailed(Exception):
    """The resolver has said neither what the records are, nor that there are none."""


class Answer(NamedTuple):
    records: list[Any]
    # The name at the end of all CNAME records.
    canonical_name: str
    # Whether the resolver has validated the answer by DNSSEC.
    is_validated: bool


def query(name: str, kind: str, with_dnssec: bool) -> Answer:
    resolver = dns.resolver.Resolver()
    if with_dnssec:
        resolver.use_edns(0, dns.flags.DO, PAYLOAD_BYTES)
    try:
        found = resolver.resolve(f"{name}.", kind, raise_on_no_answer=False, lifetime=TIMEOUT_S)
    except dns.resolver.NXDOMAIN:
        return Answer([], name, False)
    canonical_name = found.canonical_name.to_text(omit_final_dot=True)
    return Answer(list(found.rrset or []), canonical_name, bool(found.response.flags & dns.flags.AD))


def look_up(name: str, kind: str) -> Answer:
    try:
        try:
            return query(name, kind, with_dnssec=True)
        except (dns.resolver.NoNameservers, dns.resolver.LifetimeTimeout):
            # Some routers reject or drop queries with EDNS.
            return query(name, kind, with_dnssec=False)
    except dns.exception.DNSException as why:
        raise LookupFailed(f"can't look up {kind} of {name}") from why
