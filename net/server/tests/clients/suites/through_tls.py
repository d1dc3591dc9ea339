"""Lets clients that do not speak TLS reach a server that takes nothing else: what comes to port 2379 goes on to port 2378, with the
certificate of a client.

through_tls.py FOLDER PROTOCOL: the folder holds ca.pem, client.pem and client.key.
"""

import asyncio
import ssl
import sys

folder, protocol = sys.argv[1:]
context = ssl.create_default_context(cafile=f"{folder}/ca.pem")
context.load_cert_chain(f"{folder}/client.pem", f"{folder}/client.key")
context.set_alpn_protocols([protocol])


async def copy(reader, writer):
    try:
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    except (ConnectionError, ssl.SSLError):
        pass  # The other side hears of it as of any end.
    finally:
        writer.close()


async def serve(reader, writer):
    try:
        far_reader, far_writer = await asyncio.open_connection("localhost", 2378, ssl=context)
    except (OSError, ssl.SSLError) as error:
        print(error, file=sys.stderr)
        writer.close()
        return
    await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))


async def main():
    server = await asyncio.start_server(serve, "localhost", 2379)
    await server.serve_forever()


asyncio.run(main())
