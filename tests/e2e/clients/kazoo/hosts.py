"""The clients of `e2e hosts`: a writer, a stranger, and a TCP proxy."""

import asyncio
import json
import socket
import ssl
import struct
import sys
import threading
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

ACKNOWLEDGED = Path("acknowledged")
RETRY = {"max_tries": -1, "max_delay": 1}


def connect(target):
    """`target` is a file with the call that `roo cert client` has printed, or servers without TLS."""
    call = Path(target).read_text() if target.endswith(".txt") else f"KazooClient(hosts={target!r})"
    client = eval(call.replace("(", "(timeout=40, connection_retry=RETRY, command_retry=RETRY, ", 1))
    client.start(timeout=120)
    return client


def check(client):
    """Checks that all writes that any writer has seen acknowledged are there."""
    written = set(ACKNOWLEDGED.read_text().split())
    client.retry(client.sync, "/")
    assert written and written <= set(client.retry(client.get_children, "/writes"))
    client.stop()
    print(f"{len(written)} writes, none lost")


def write(target):
    """Writes until stdin ends, and checks that no write and no session was lost."""
    client = connect(target)
    client.add_listener(lambda state: print(state, flush=True))
    own = client.create("/writer-", ephemeral=True, sequence=True)
    client.ensure_path("/writes")
    print("writing", flush=True)
    stop = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), stop.set()), daemon=True).start()
    with ACKNOWLEDGED.open("a", buffering=1) as acknowledged:
        while not stop.wait(0.02):
            try:
                acknowledged.write(client.create("/writes/", sequence=True).split("/")[-1] + "\n")
            except ConnectionLoss:
                pass
    client.retry(client.set, own, b"the session is alive")
    check(client)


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
    for path in paths:
        request = f"GET {path} HTTP/1.0\r\nAuthorization: ip\r\n\r\n".encode()
        assert ask(host, 18080, request).endswith(b"200") == (path in probes), path
        for port in (3888, 13888):
            for tls in (False, True):
                assert not ask(host, port, request, tls).endswith(b"200"), (port, path)
    for more in ({}, {"adopt": 1}, {"replace": 1}, {"secret": ""}):
        guess = {"token": 1, "secret": "guess", "public_key": "", "names": ["client"], "peer_port": 1, "join_port": 2}
        body = json.dumps(guess | more)
        request = f"POST /join HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        for port in (3888, 13888):
            assert ask(host, port, request, tls=True).endswith(b"403"), (port, more)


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


COMMANDS = {
    "write": write,
    "check": lambda target: check(connect(target)),
    "intrude": intrude,
    "proxy": lambda: asyncio.run(proxy()),
}
COMMANDS[sys.argv[1]](*sys.argv[2:])
