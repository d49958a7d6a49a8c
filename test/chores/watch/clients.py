"""
The clients and servers of one step, in the namespaces of a walk. The argument is JSON: `servers` by their names, and
`clients`, and the `sockets` of the nodes by their names. Prints "ready" when each client has had an answer, runs until
its input ends, and prints what each client has seen and what the nodes have reported meanwhile.
"""
import ctypes, errno, json, os, socket, sys, threading, time

CLONE_NEWNET = 0x40000000
PAUSE = 0.1
# A server takes this long for a request, so that a change meets some under way.
WORK = 0.05
PATIENCE = 4
STATUS_PAUSE = 1

plan = json.loads(sys.argv[1])
stopping = threading.Event()
setns = ctypes.CDLL(None, use_errno=True).setns


def enter(path):
    """For this thread, and those that it starts."""
    with open(path) as namespace:
        if setns(namespace.fileno(), CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), path)


def start(run, *args):
    thread = threading.Thread(target=run, args=args, daemon=True)
    thread.start()
    return thread


def talk(peer, name):
    with peer:
        try:
            while peer.recv(99):
                time.sleep(WORK)
                peer.send(name.encode())
        except OSError:
            pass


def accept(listener, name):
    while True:
        start(talk, listener.accept()[0], name)


def exchange(peer):
    peer.send(b"?")
    answer = peer.recv(99).decode()
    if not answer:
        raise OSError(errno.EPIPE, "closed")
    return answer


def connect(client):
    try:
        return socket.create_connection((client["address"], client["port"]), PATIENCE)
    except socket.timeout:
        # The kernel completes a handshake by itself, so this tells lost packets from a starved server.
        raise OSError(errno.ETIMEDOUT, "no handshake") from None


def request(client):
    if "name" not in client:
        with connect(client) as peer:
            return exchange(peer)
    with socket.socket(type=socket.SOCK_DGRAM) as peer:
        peer.settimeout(PATIENCE)
        peer.connect((client["address"], client["port"]))
        label = client["name"].encode()
        peer.send(b"\0\1\1\0\0\1" + bytes(6) + bytes([len(label)]) + label + b"\0\0\1\0\1")
        if peer.recv(999)[6:8] == bytes(2):
            raise OSError(errno.ENODATA, "no address")


def why(error):
    return errno.errorcode.get(error.errno, "no answer")


def attempt(client, seen):
    began = time.monotonic()
    try:
        request(client)
    except OSError as error:
        seen["failures"].append({"atMs": round(1000 * began), "why": why(error)})
    else:
        seen["answeredAtMs"].append(round(1000 * began))
    seen["requests"] += 1


def keep_open(peer, seen):
    try:
        while not stopping.wait(PAUSE):
            exchange(peer)
    except OSError as error:
        seen["openFailure"] = why(error)


def call(client, seen, ready):
    threads = []
    try:
        enter(client["namespace"])
        if "name" in client:
            request(client)
        else:
            peer = connect(client)
            seen["openTo"] = exchange(peer)
            threads.append(start(keep_open, peer, seen))
    except OSError as error:
        seen["startFailure"] = why(error)
        return
    finally:
        ready.release()
    while not stopping.wait(PAUSE):
        threads.append(start(attempt, client, seen))
    for thread in threads:
        thread.join()


def status(path):
    """Returns the status of a node, or None if the node does not answer."""
    try:
        with socket.socket(socket.AF_UNIX) as daemon:
            daemon.settimeout(PATIENCE)
            daemon.connect(path)
            daemon.sendall(b"GET /api/v1/status HTTP/1.0\r\nHost: ovl\r\nConnection: close\r\n\r\n")
            return json.loads(daemon.makefile("rb").read().partition(b"\r\n\r\n")[2])
    except (OSError, ValueError):
        return None


def ask_nodes(samples):
    while not stopping.wait(STATUS_PAUSE):
        began = time.monotonic()
        answers = {node: status(path) or {} for node, path in plan["sockets"].items()}
        observed = [{**each, "node": node} for node, answer in answers.items() for each in answer.get("observations", [])]
        samples.append({
            "atMs": round(1000 * began),
            "areAllOk": all(answer.get("health") == "ok" for answer in answers.values()),
            "failing": [each for each in observed if each["state"] == "failing"],
        })


for name, path in plan["servers"].items():
    enter(path)
    start(accept, socket.create_server(("", plan["port"])), name)
enter(f"/proc/{os.getppid()}/ns/net")
ready = threading.Semaphore(0)
results = [{"requests": 0, "failures": [], "answeredAtMs": []} for _ in plan["clients"]]
callers = [start(call, client, seen, ready) for client, seen in zip(plan["clients"], results)]
for _ in callers:
    ready.acquire()
samples = []
start(ask_nodes, samples)
print("ready", flush=True)
sys.stdin.read()
stopping.set()
for caller in callers:
    caller.join()
print(json.dumps({"seen": results, "samples": samples}), flush=True)
os._exit(0)
