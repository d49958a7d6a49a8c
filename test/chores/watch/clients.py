"""
The clients and servers of one step, in the namespaces of a walk. The argument is JSON: `servers` by their names, and
`clients`. Prints "ready" when each client has had an answer, runs until its input ends, and prints what each has seen.
"""
import ctypes, errno, json, os, socket, sys, threading, time

CLONE_NEWNET = 0x40000000
PAUSE = 0.1
# A server takes this long for a request, so that a change meets some under way.
WORK = 0.05
PATIENCE = 4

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


for name, path in plan["servers"].items():
    enter(path)
    start(accept, socket.create_server(("", plan["port"])), name)
enter(f"/proc/{os.getppid()}/ns/net")
ready = threading.Semaphore(0)
results = [{"requests": 0, "failures": []} for _ in plan["clients"]]
callers = [start(call, client, seen, ready) for client, seen in zip(plan["clients"], results)]
for _ in callers:
    ready.acquire()
print("ready", flush=True)
sys.stdin.read()
stopping.set()
for caller in callers:
    caller.join()
print(json.dumps(results), flush=True)
os._exit(0)
