"""A session over the JSON gateway, against the server on the port that the first argument names: with the package etcd3gw, and
with the calls that Patroni and APISIX make.

Each step checks what comes back; a failure raises.
"""

import base64
import concurrent.futures
import json
import queue
import sys
import threading

import etcd3gw
import urllib3
from etcd3gw.watch import Watcher

TIMEOUT_SECONDS = 20


def encode(text):
    return base64.b64encode(text.encode()).decode()


def put_and_get(client):
    assert client.status()["version"].startswith("3."), client.status()
    assert client.put("gw/a", "1")
    assert client.get("gw/a") == [b"1"]
    assert client.get("gw/none") == []
    assert client.create("gw/new", "1")
    assert not client.create("gw/new", "2")
    assert client.replace("gw/new", "1", "3")
    assert not client.replace("gw/new", "1", "4")
    value, meta = client.get("gw/new", metadata=True)[0]
    assert (value, meta["key"], meta["version"]) == (b"3", b"gw/new", "2"), (value, meta)


def ranges(client):
    for number in range(20):
        client.put(f"gw/range/{number:02}", str(number))
    pairs = client.get_prefix("gw/range/", sort_order="descend", sort_target="key")[:3]
    assert [value for value, _ in pairs] == [b"19", b"18", b"17"], pairs
    assert client.delete_prefix("gw/range/")
    assert not client.delete_prefix("gw/range/")
    assert client.delete("gw/a")


def leases_and_locks(client):
    lease = client.lease(ttl=60)
    assert client.put("gw/leased", "1", lease=lease)
    assert lease.keys() == [b"gw/leased"]
    assert 0 < lease.ttl() <= 60
    assert lease.refresh() == 60
    assert lease.revoke()
    assert client.get("gw/leased") == []
    with client.lock("gw", ttl=60) as lock:
        assert lock.is_acquired()
    assert client.members()


def watches(client):
    events, cancel = client.watch("gw/watched")
    client.put("gw/watched", "1")
    client.delete("gw/watched")
    first, second = next(events), next(events)
    cancel()
    assert first["kv"]["value"] == b"1", first
    assert second["type"] == "DELETE", second


def busy_watch(client: etcd3gw.Etcd3Client) -> None:
    """etcd3gw parses each HTTP chunk as one message, so no chunk may hold two messages or part of one."""
    received: queue.Queue[bytes] = queue.Queue()
    watcher = Watcher(client, "gw/busy", lambda event: received.put(event["kv"]["value"]))
    values = [str(number) for number in range(200)] + ["a" * 100_000, "b" * 1_500_000]
    with concurrent.futures.ThreadPoolExecutor(4) as writers:
        assert all(writers.map(lambda value: client.put("gw/busy", value), values))
    assert {received.get(timeout=TIMEOUT_SECONDS).decode() for _ in values} == set(values)
    watcher.stop()


def as_patroni(port):
    """One connection pool, answers in chunks, and a watch that is read line by line."""
    pool = urllib3.PoolManager(maxsize=10, block=True, timeout=TIMEOUT_SECONDS)
    headers = {"Connection": "keep-alive", "Accept": "application/json"}

    def call(path, body, **more):
        url = f"http://127.0.0.1:{port}/v3{path}"
        text = json.dumps(body)
        return pool.request("POST", url, body=text, headers=headers, **more)

    version = pool.request("GET", f"http://127.0.0.1:{port}/version", headers=headers)
    assert json.loads(version.data)["etcdserver"].startswith("3."), version.data
    members = json.loads(call("/cluster/member/list", {}).data)["members"]
    assert members[0]["clientURLs"], members
    lease = json.loads(call("/lease/grant", {"TTL": 30}).data)["ID"]
    leader = {"key": encode("/service/x/leader"), "value": encode("m1"), "lease": lease}
    absent = {"key": leader["key"], "target": "CREATE", "create_revision": "0"}
    take = {"compare": [absent], "success": [{"request_put": leader}]}
    first, second = (json.loads(call("/kv/txn", take).data) for _ in range(2))
    assert first.get("succeeded") and not second.get("succeeded"), (first, second)
    alive = json.loads(call("/lease/keepalive", {"ID": lease}).data)
    assert alive["result"]["TTL"] == "30", alive
    everything = {"key": encode("/service/x/"), "range_end": encode("/service/x0")}
    found = json.loads(call("/kv/range", everything).data)
    start = int(found["header"]["revision"]) + 1
    watch = {"create_request": {**everything, "start_revision": str(start), "progress_notify": True}}
    stream = call("/watch", watch, preload_content=False)
    lines = (json.loads(line) for line in stream)
    assert next(lines)["result"]["created"]
    threading.Timer(0.1, call, ["/kv/deleterange", {"key": leader["key"]}]).start()
    event = next(lines)["result"]["events"][0]
    assert event["type"] == "DELETE" and event["kv"]["key"] == leader["key"], event
    stream.close()
    missing = call("/lease/keepalive", {"ID": "1"})
    assert "TTL" not in json.loads(missing.data)["result"], missing.data
    refused = call("/kv/put", {"key": leader["key"], "lease": "1"})
    assert refused.status == 404 and json.loads(refused.data)["code"] == 5, refused.data


def main():
    port = int(sys.argv[1])
    client = etcd3gw.client(port=port, timeout=TIMEOUT_SECONDS)
    put_and_get(client)
    ranges(client)
    leases_and_locks(client)
    watches(client)
    busy_watch(client)
    as_patroni(port)
    print("ok")


if __name__ == "__main__":
    main()
