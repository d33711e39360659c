"""The clients of `interop hosts`: a writer with a certificate, a stranger, and a TCP proxy."""

import asyncio
import socket
import ssl
import struct
import sys
import threading

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss


def write():
    """Writes until stdin ends, and checks that no write and no session was lost."""
    with open("kazoo.txt") as printed:
        client = eval(printed.read().replace("(", "(timeout=40, ", 1))
    client.start(timeout=120)
    client.create("/writer", ephemeral=True)
    client.create("/writes")
    print("writing", flush=True)
    stop, written = threading.Event(), set()
    threading.Thread(target=lambda: (sys.stdin.read(), stop.set()), daemon=True).start()
    while not stop.wait(0.01):
        try:
            written.add(client.create("/writes/", sequence=True).split("/")[-1])
        except ConnectionLoss:
            pass
    client.retry(client.sync, "/")
    assert written and written <= set(client.retry(client.get_children, "/writes"))
    assert client.retry(client.exists, "/writer")
    print(f"{len(written)} writes, none lost, in one session")


def ask(host, port, request, tls=False):
    """The first bytes of the response, if there are any."""
    with socket.create_connection((host, port), timeout=120) as stream:
        try:
            if tls:
                stream = ssl._create_unverified_context().wrap_socket(stream)
            stream.sendall(request)
            return stream.recv(12)
        except (ssl.SSLError, ConnectionError):
            return b""


def intrude(host):
    """Tries each port directly, and through the proxy."""
    session = struct.pack("!iiqiqi16x", 44, 0, 0, 10000, 0, 16)
    for port in (2281, 2888, 12281, 12888):
        for request in (session, b"srvr" * 8, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"):
            assert ask(host, port, request)[:1] in (b"", b"\x15"), (port, request)
            assert ask(host, port, request, tls=True) == b"", (port, request)
    probes = {"/livez", "/readyz", "/metrics", "/commands/ruok"}
    paths = probes | {"/ca", "/join", "/v1/nodes/app", "/console/api/overview"}
    paths |= {f"/commands/{name}" for name in ("dump", "conf", "cons", "srst", "snapshot")}
    for port, allowed in ((18080, probes), (3888, {"/ca"}), (13888, {"/ca"})):
        for path in paths:
            status = ask(host, port, f"GET {path} HTTP/1.0\r\nAuthorization: ip\r\n\r\n".encode())
            assert status.endswith(b"200") == (path in allowed), (port, path, status)


async def proxy():
    """Forwards port 10000 + N to port N on loopback."""

    async def copy(reader, writer):
        try:
            while data := await reader.read(4096):
                writer.write(data)
        finally:
            writer.close()

    async def forward(reader, writer):
        port = writer.get_extra_info("sockname")[1] - 10000
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    for port in (12281, 12888, 13888, 18080):
        await asyncio.start_server(forward, "0.0.0.0", port)
    print("forwarding", flush=True)
    await asyncio.Event().wait()


{"write": write, "intrude": intrude, "proxy": lambda: asyncio.run(proxy())}[sys.argv[1]](*sys.argv[2:])
