"""Logs in and reads a node, which it creates for its user if it's missing.

Arguments: the servers, then a user, a password and a path for each visit.
"""

import logging
import queue
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import AuthFailedError, NoAuthError, NodeExistsError
from kazoo.security import make_acl

SERVERS, *VISITS = sys.argv[1:]
logging.basicConfig(level=logging.CRITICAL)


def visit(user, password, path):
    login = {"mechanism": "DIGEST-MD5", "username": user, "password": password}
    client = KazooClient(hosts=SERVERS, sasl_options=login)
    requests = queue.Queue()

    # kazoo reports the connection before it logs in, and only reports a refused login to the
    # requests that are waiting by then. A listener runs between the two, on kazoo's own thread.
    def connected(_state):
        client.remove_listener(connected)
        requests.put(client.create_async(path, b"", acl=[make_acl("sasl", user, all=True)]))

    client.add_listener(connected)
    try:
        client.start_async()
        try:
            requests.get(timeout=60).get(timeout=60)
        except NodeExistsError:
            pass
        client.get(path)
        return "reads"
    except AuthFailedError:
        return "cannot log in"
    except NoAuthError:
        return "may not read"
    finally:
        client.stop()


for at in range(0, len(VISITS), 3):
    print("outcome:", visit(*VISITS[at : at + 3]))
