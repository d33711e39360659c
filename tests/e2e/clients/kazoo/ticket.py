"""Logs in with the ticket in KRB5CCNAME, and prints the id that the server gives the client."""

import sys

from kazoo.client import KazooClient
from kazoo.security import make_acl

login = {"mechanism": "GSSAPI", "service": "zookeeper"}
client = KazooClient(hosts=sys.argv[1], sasl_options=login)
client.start(timeout=60)
client.create("/kazoo", acl=[make_acl("auth", "", all=True)])
print(client.get_acls("/kazoo")[0][0].id.id)
client.stop()
