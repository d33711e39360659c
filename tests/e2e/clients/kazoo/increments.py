"""Writes at each server in the arguments. tests/e2e/src/leader_changes/clients.rs describes the output."""

import os
import sys
import threading
import time

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException

REPORTS = {KazooState.CONNECTED: "connected", KazooState.SUSPENDED: "disconnected", KazooState.LOST: "expired"}


def write(index, server):
    def report(text):
        os.write(1, f"{index} {text}\n".encode())

    client = KazooClient(server, timeout=40, connection_retry={"max_tries": -1, "max_delay": 1})
    client.add_listener(lambda state: report(REPORTS[state]))
    client.start(timeout=120)
    while True:
        try:
            report(f"version {client.set(f'/kazoo-{index}', b'').version}")
        except KazooException as error:
            report(f"error {error!r}")
            time.sleep(0.1)


for arguments in enumerate(sys.argv[1:]):
    threading.Thread(target=write, args=arguments, daemon=True).start()
sys.stdin.read()
os._exit(0)
