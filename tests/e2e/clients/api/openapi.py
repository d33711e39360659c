"""Basic calls with the client that openapi-python-client has generated. Arguments: the API's URL."""

import sys

from rookeeper import Client
from rookeeper.api.nodes import (
    create_node,
    delete_node,
    get_node,
    list_children,
    multi,
    set_node,
)
from rookeeper.api.sessions import who_am_i
from rookeeper.models import Change, ChangeKind, Mode, NewData, NewNode, Transaction

client = Client(base_url=sys.argv[1])

created = create_node.sync_detailed("python", client=client, body=NewNode(text="one"))
assert created.status_code == 201 and created.parsed.path == "/python", created
node = get_node.sync("python", client=client)
assert (node.text, node.stat.version) == ("one", 0), node

etag = created.headers["ETag"]
written = set_node.sync("python", client=client, body=NewData(text="two"), if_match=etag)
stale = set_node.sync_detailed("python", client=client, body=NewData(text="two"), if_match=etag)
assert stale.status_code == 412 and stale.parsed.code == "BAD_VERSION", stale
assert written.stat.version == 1, written

for number in range(3):
    job = NewNode(mode=Mode.SEQUENTIAL)
    path = create_node.sync("python/job-", client=client, body=job).path
    assert path == f"/python/job-{number:010}", path
page = list_children.sync("python", client=client, limit=2)
assert page.children == ["job-0000000000", "job-0000000001"], page
page = list_children.sync("python", client=client, after=page.next_)
assert page.children == ["job-0000000002"] and page.next_ is None, page

check = Change(op=ChangeKind.CHECK, path="/python", version=1)
delete = Change(op=ChangeKind.DELETE, path="/python/job-0000000000")
done = multi.sync(client=client, body=Transaction(changes=[check, delete]))
assert len(done.results) == 2, done
failed = multi.sync(client=client, body=Transaction(changes=[check, delete]))
assert (failed.code, failed.failed_change) == ("NO_NODE", 1), failed

assert who_am_i.sync(client=client).identities[0].scheme == "ip"
deleted = delete_node.sync_detailed("python", client=client, recursive=True)
assert deleted.status_code == 204, deleted
missing = get_node.sync("python", client=client)
assert missing.code == "NO_NODE", missing
print("ok")
