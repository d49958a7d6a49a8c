# ovl lab run labs/etcd.yaml --in client -- pytest labs/etcd
import json
import subprocess
from base64 import b64encode
from http.client import HTTPConnection


def kv(member, call, **fields):
    """Returns the answer of etcd's JSON gateway, or None if the member has none within a second."""
    body = json.dumps({name: b64encode(text.encode()).decode() for name, text in fields.items()})
    member.request("POST", f"/v3/kv/{call}", body, {"Grpc-Timeout": "1S"})
    response = member.getresponse()
    answer = json.load(response)
    return answer if response.status == 200 else None


def test_a_member_without_a_majority_refuses_reads_and_catches_up():
    e1, e2 = HTTPConnection("e1", 2379), HTTPConnection("e2", 2379)
    assert any(kv(e1, "put", key="colour", value="red") for _ in range(30))
    connection = e1.sock

    subprocess.run(["ovl", "lab", "partition", "e1", "e2,e3"], check=True)
    assert any(kv(e2, "put", key="colour", value="blue") for _ in range(30))  # while the majority elects a leader
    assert kv(e1, "range", key="colour") is None

    subprocess.run(["ovl", "lab", "heal"], check=True)
    answer = next(filter(None, (kv(e1, "range", key="colour") for _ in range(30))))
    assert answer["kvs"][0]["value"] == b64encode(b"blue").decode()
    assert e1.sock is connection  # the client has stayed connected
