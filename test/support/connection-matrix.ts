/** Tries every connection between some namespaces at once, with real sockets. */
import { run } from "./host.ts"

/** Its argument is JSON. It ends a moment after `expected` connections have passed, and prints those that have. */
const PROGRAM = `
import ctypes, json, os, resource, select, socket, struct, sys, time
from socket import AF_INET, AF_INET6, SOCK_DGRAM, SOCK_RAW, SOCK_STREAM
task, poller, handlers, passed, arrived = json.loads(sys.argv[1]), select.epoll(), {}, set(), set()
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
def enter(member): assert ctypes.CDLL(None).setns(os.open(member["netns"], os.O_RDONLY), 0) == 0
def watch(sock, handler, event=select.EPOLLIN):
    handlers[sock.fileno()] = (sock, handler)
    poller.register(sock, event)
def echo(sock):
    data, peer = sock.recvfrom(999)
    arrived.add(data.decode())
    sock.sendto(data, peer)
def connected(sock, name):
    poller.unregister(sock)
    if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0: passed.add(name)
def attempt(name, address, port):
    is6 = ":" in address
    kind = SOCK_RAW if port == "icmp" else SOCK_STREAM if port.endswith("tcp") else SOCK_DGRAM
    sock = socket.socket(AF_INET6 if is6 else AF_INET, kind, (58 if is6 else 1) if kind == SOCK_RAW else 0)
    sock.setblocking(False)
    sock.connect_ex((address, 0 if kind == SOCK_RAW else int(port.split("/")[0])))
    if kind == SOCK_STREAM: return watch(sock, lambda sock: connected(sock, name), select.EPOLLOUT)
    number = (os.getpid() * 251 + sock.fileno()) % 0x7000
    sock.send(name.encode() if kind == SOCK_DGRAM else struct.pack("!BBHHH", 128 if is6 else 8, 0, 0xf7ff - number, number, 0))
    # Until it is connected, a raw socket also receives the replies to other attempts.
    reply = (129 if is6 else 0, number)
    is_answer = lambda data: kind == SOCK_DGRAM or struct.unpack_from("!B3xH", data, 0 if is6 else 20) == reply
    watch(sock, lambda sock: is_answer(sock.recv(999)) and passed.add(name))
listeners = []
for member in task["members"]:
    enter(member)
    for port in task["numbers"]:
        listeners.append(socket.create_server(("", port), family=AF_INET6, dualstack_ipv6=True, backlog=999))
        sock = socket.socket(AF_INET6, SOCK_DGRAM)
        sock.bind(("", port))
        watch(sock, echo)
for member in task["members"]:
    enter(member)
    for address in [each for other in task["members"] if other != member for each in other["addresses"]]:
        for port in task["ports"]: attempt(f"{member['name']} {address} {port}", address, port)
end = time.monotonic() + 10
while time.monotonic() < end:
    if len(passed) >= task["expected"]: end = min(end, time.monotonic() + 0.05)
    for fd, _ in poller.poll(0.01): handlers[fd][1](handlers[fd][0])
print(json.dumps([*passed, *[name + " without reply" for name in arrived - passed]]))`

export interface MatrixMember {
  name: string
  /** A path for this process. */
  netns: string
  addresses: readonly string[]
}

/** `80/tcp` and `80/udp` for each number, and `icmp`. */
export function matrixPorts(numbers: readonly number[]): string[] {
  return [...numbers.flatMap((port) => [`${port}/tcp`, `${port}/udp`]), "icmp"]
}

/** `CLIENT ADDRESS PORT` of each connection that passes, sorted. Nothing else may listen on the ports. */
export function passingConnections(members: readonly MatrixMember[], numbers: number[], expected: number): string[] {
  const places = members.map(({ name, netns, addresses }) => ({ name, netns, addresses }))
  const task = JSON.stringify({ members: places, numbers, ports: matrixPorts(numbers), expected })
  return (JSON.parse(run(["python3", "-Sc", PROGRAM, task])) as string[]).sort()
}
