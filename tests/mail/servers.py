"""The mail servers of the lab's internet. Each keeps what it accepts in /run/internet/received/NAME/."""

import asyncio
import itertools
import pathlib
import ssl

from aiosmtpd.smtp import SMTP, AuthResult

RECEIVED = pathlib.Path("/run/internet/received")
DELAY_S = 4
numbers = itertools.count()


class Post:
    """Takes mail for everybody but `nobody`."""

    async def objection(self, client, address):
        return "550 5.1.1 No such user" if address.startswith("nobody@") else None

    async def handle_RCPT(self, server, session, envelope, address, options):
        objection = await self.objection(session.peer[0], address)
        print(type(self).__name__, session.peer[0], address, objection or "accepted", flush=True)
        if not objection:
            envelope.rcpt_tos.append(address)
        return objection or "250 2.1.5 Ok"

    async def handle_DATA(self, server, session, envelope):
        folder = RECEIVED / type(self).__name__.lower()
        folder.mkdir(parents=True, exist_ok=True)
        part = RECEIVED / "part"
        part.write_bytes(envelope.original_content)
        part.rename(folder / str(next(numbers)))
        return "250 2.0.0 Ok"


class Refusing(Post):
    async def objection(self, client, address):
        return f"554 5.7.1 Service unavailable; client host [{client}] blocked using a list of dynamic addresses"


class Greylisting(Post):
    seen = set()

    async def objection(self, client, address):
        if (client, address) in self.seen:
            return None
        self.seen.add((client, address))
        return "450 4.2.0 Greylisted, please try again later"


class Slow(Post):
    async def objection(self, client, address):
        await asyncio.sleep(DELAY_S)

    async def handle_DATA(self, server, session, envelope):
        await asyncio.sleep(DELAY_S)
        return await super().handle_DATA(server, session, envelope)


class Full(Post):
    async def objection(self, client, address):
        return "452 4.2.2 Mailbox full"


class Relay(Post):
    """Takes any mail after STARTTLS and a login."""

    async def objection(self, client, address):
        return None


def check_login(server, session, envelope, mechanism, login):
    return AuthResult(success=(login.login, login.password) == (b"maison", b"the-relay-password"), handled=False)


async def main():
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("/run/internet/server.crt", "/run/internet/server.key")

    async def serve(kind, host, port=25, **options):
        name = f"{kind.__name__.lower()}.example.com"
        await asyncio.get_running_loop().create_server(
            lambda: SMTP(kind(), hostname=name, tls_context=tls, **options), f"203.0.113.{host}", port
        )

    for host, kind in enumerate([Post, Refusing, Greylisting, Slow, Full], start=20):
        await serve(kind, host)
    await serve(Relay, 25, 587, require_starttls=True, auth_required=True, authenticator=check_login)
    await asyncio.Event().wait()


asyncio.run(main())
