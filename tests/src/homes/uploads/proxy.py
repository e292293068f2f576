"""Passes its clients on to the app `plain`, on their shared network."""

import asyncio


async def pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while chunk := await reader.read(1 << 16):
        writer.write(chunk)
        await writer.drain()
    writer.close()


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    from_app, to_app = await asyncio.open_connection("server", 8000)
    await asyncio.gather(pass_on(reader, to_app), pass_on(from_app, writer))


async def main() -> None:
    server = await asyncio.start_server(serve, "0.0.0.0", 8000)
    await server.serve_forever()


asyncio.run(main())
