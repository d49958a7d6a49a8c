/** The loopback API tells the host's users apart by the owners of their sockets. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { agentRequest, DNS_OPTION } from "../support/registry.ts"
import { asUser } from "../support/users.ts"
import { until } from "../support/wait.ts"

const UIDS = { root: 0, named: 7001, numbered: 7002, member: 7003, primary: 7004, stranger: 7005, nameless: 7006 }
const RECORDS = "/v1/kv/ovl/docker/network/"

const ACCOUNTS = `set -e
  for file in passwd group; do cp /etc/$file /run/$file; chmod 644 /run/$file; mount --bind /run/$file /etc/$file; done
  printf '%s:x:%s:%s::/:/bin/false\\n' named 7001 7001 member 7003 7003 primary 7004 7000 stranger 7005 7005 >> /run/passwd
  printf 'ovl:x:7000:member\\novl2:x:7005:stranger\\n' >> /run/group`

/** Defines `connect`, `send` and `status` for a script of Python. */
const SOCKETS = `
import os, socket, struct, sys
def connect(address="127.0.0.1", port=0):
    client = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
    client.bind(("", port))
    client.connect((address, 8500))
    return client
def send(client, line):
    client.sendall(f"{line} HTTP/1.1\\r\\nHost: localhost\\r\\nContent-Length: 0\\r\\n\\r\\n".encode())
def status(client, line="GET /v1/kv/secret"):
    send(client, line)
    return client.recv(65536).split()[1].decode()
`

describeAsRoot("local users at the loopback API", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  let record: string

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["s1", "c1"], start: false })
    ;[server, client] = cluster.nodes as [TestNode, TestNode]
    for (const { machine } of cluster.nodes) machine.sh(ACCOUNTS)
    await server.serve({ extra: ["--http-users", "absent,named,7002", ...DNS_OPTION] })
    await client.join(server, { env: { OVL_HTTP_USERS: "named,7002" } })
    record = `${RECORDS}v1.0/overlay/network/${server.ovl("network create red --subnet 10.65.10.0/24")}/`
    server.ovl("kv put secret value")
  })
  afterAll(() => cluster.close())

  const curl = ({ machine }: TestNode, uid: number, path: string, ...options: string[]) =>
    machine.run([...asUser(uid), "curl", "-qs", "--path-as-is", ...options, `http://localhost:8500${path}`])
  const statusOf = (node: TestNode, uid: number, path: string, ...options: string[]) =>
    Number(curl(node, uid, path, "-o", "/dev/null", "-w", "%{http_code}", ...options))
  const python = (uid: number, script: string) =>
    server.machine.run([...asUser(uid), "/usr/bin/python3", "-Ic", SOCKETS + script]).trim()

  describe.each(["s1", "c1"])("on %s", (name) => {
    test("root, listed users and members of the group ovl write keys, and other users do not", () => {
      const write = (uid: number) => statusOf(cluster.node(name), uid, "/v1/kv/written", "-XPUT", "-dx")
      expect(Object.fromEntries(Object.entries(UIDS).map(([user, uid]) => [user, write(uid)]))).toEqual({
        root: 200,
        named: 200,
        numbered: 200,
        member: 200,
        primary: 200,
        stranger: 403,
        nameless: 403,
      })
    })

    test("another user reads the networks' records, the leader, health and metrics", () => {
      const records = [record, `${record}?index=1&wait=1s`, `${RECORDS}?keys`, `${RECORDS}v1.0/?recurse`]
      const paths = [
        ...records,
        "/v1/status/leader",
        "/v1/status/peers",
        "/healthz",
        "/metrics",
        "/openapi.json",
        "/ui/",
      ]
      expect(paths.filter((path) => statusOf(cluster.node(name), UIDS.stranger, path) !== 200)).toEqual([])
    })

    test("another user gets 403 for all else of Consul's API, also above and beside the records", () => {
      const requests = [
        "/v1/kv/secret",
        "/v1/kv/secret?consistent",
        "/v1/kv/secret?index=1&wait=1s",
        "/v1/kv/secret?token=of-consul",
        "/v1/kv/secret?token=ovl1.malformed",
        "/v1/kv/secret -XDELETE",
        "/v1/kv/?keys",
        "/v1/kv/ovl/?recurse",
        "/v1/kv/ovl/docker/network?recurse",
        `${RECORDS}..%2f..%2f..%2fsecret`,
        `/v1/kv/secret?${RECORDS}`,
        '/v1/txn -XPUT -d[{"KV":{"Verb":"get","Key":"secret"}}]',
        "/v1/session/create -XPUT",
        "/v1/session/list",
        "/v1/agent/self",
        '/v1/agent/check/register -XPUT -d{"Name":"c","TTL":"1m"}',
        "/v1/catalog/services",
        "/v1/health/state/any",
        "/v1/snapshot",
      ]
      const isRefused = (request: string) =>
        statusOf(cluster.node(name), UIDS.stranger, ...(request.split(" ") as [string])) === 403
      expect(requests.filter((request) => !isRefused(request))).toEqual([])
    })

    test("another user has the rights of a token, and 401 at /api/v1 without one", () => {
      const ask = (path: string, ...options: string[]) => statusOf(cluster.node(name), UIDS.stranger, path, ...options)
      const key = `/v1/kv/secret?token=${server.ovl("token create --access read")}`
      const answers = { read: ask(key), write: ask(key, "-XPUT"), api: ask("/api/v1/networks") }
      expect(answers).toEqual({ read: 200, write: 403, api: 401 })
    })

    test("the refusal of a read advises no token that writes", () => {
      const adviceFor = (method: string) =>
        /--access \w+/.exec(curl(cluster.node(name), UIDS.stranger, "/v1/kv/secret", `-X${method}`))?.[0]
      expect({ GET: adviceFor("GET"), PUT: adviceFor("PUT") }).toEqual({ GET: "--access read", PUT: "--access write" })
    })

    test("the refusal has a hint, and status names the user in a warning", () => {
      const node = cluster.node(name)
      expect(curl(node, UIDS.stranger, "/v1/kv/secret")).toMatch(/user stranger .*hint: .*--http-users/)
      const { health, problems } = node.status()
      expect({ health, problem: problems.find(({ code }) => code === "http_user_refused") }).toMatchObject({
        health: "ok",
        problem: {
          level: "warning",
          message: expect.stringContaining("stranger"),
          hint: expect.stringContaining(
            name === "s1" ? "--http-users absent,named,7002," : "OVL_HTTP_USERS=named,7002,",
          ),
        },
      })
    })
  })

  test("another user logs in to the page, with a token that opens the API and joins no node", () => {
    const code = server.json<{ url: string }>("ui --no-open").url.split("#login=")[1]
    const { token } = JSON.parse(curl(server, UIDS.stranger, "/ui/sessions", "--json", JSON.stringify({ code })))
    const api = statusOf(server, UIDS.stranger, "/api/v1/tokens", "-H", `Authorization: Bearer ${token}`)
    const elsewhere = "--data-dir /run/other --run-dir /run/other-run --http off --name other"
    const { stderr } = cluster.outside.try([
      ...server.program,
      "join",
      server.address,
      "--token",
      token,
      ...elsewhere.split(" "),
    ])
    expect({ api, stderr }).toEqual({ api: 200, stderr: expect.stringContaining("no node joins with it") })
  })

  test("another user resolves the catalog's names at --dns", () => {
    agentRequest(server.machine, "agent/service/register", { Name: "web", Port: 80 })
    const dig = "dig +short -p 8600 @127.0.0.1 web.service.consul".split(" ")
    expect(server.machine.run([...asUser(UIDS.stranger), ...dig]).trim()).toBe(server.address)
  })

  test.each([
    ["an IPv6 socket with a mapped address", 'print(status(connect("::ffff:127.0.0.1")))'],
    [
      "a socket that is bound to lo and to another loopback address",
      `client = socket.socket()
client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
client.bind(("127.0.0.9", 0))
client.connect(("127.0.0.1", 8500))
print(status(client))`,
    ],
    ["a connection that is kept alive", "client = connect()\nprint(*{status(client) for _ in range(5)})"],
  ])("%s has the rights of its owner", (_, script) => {
    const answers = { named: python(UIDS.named, script), stranger: python(UIDS.stranger, script) }
    expect(answers).toEqual({ named: "200", stranger: "403" })
  })

  test("a user who gets the port of root's last connection does not get its rights", () => {
    const script = `client = connect(port=20000)
print(status(client))
client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))`
    const answers = { root: python(UIDS.root, script), stranger: python(UIDS.stranger, script) }
    expect(answers).toEqual({ root: "200", stranger: "403" })
  })

  test("a socket that is closed before the daemon reads its request does not count as root's", async () => {
    server.daemon!.signal("SIGSTOP")
    try {
      python(UIDS.stranger, 'send(connect(), "DELETE /v1/kv/secret")')
      await until(() => server.machine.run("ss -Htn state fin-wait-2 dport 8500") !== "", "the socket has no process")
    } finally {
      server.daemon!.signal("SIGCONT")
    }
    await until(() => server.machine.run("ss -Htn state close-wait sport 8500") === "", "the daemon has answered")
    server.ovl("kv put later value")
    expect(server.ovl("kv get secret")).toBe("value")
  })

  test("a user who is added to the group ovl is admitted without a restart", async () => {
    const before = statusOf(server, 7007, "/v1/kv/secret")
    server.machine.sh("echo late:x:7007:7000::/:/bin/false >> /run/passwd")
    await until(() => statusOf(server, 7007, "/v1/kv/secret") === 200, "the user is admitted")
    expect(before).toBe(403)
  })

  test("a listener at ::1 tells users apart, with the list from the configuration file", async () => {
    writeFileSync(client.machine.file("/run/ovl.yaml"), 'http: "[::1]:8500"\nhttp-users: [named, 7006]\n')
    await client.stop()
    await client.resume({ extra: ["--config", "/run/ovl.yaml"] })
    const read = (uid: number) => statusOf(client, uid, "/v1/kv/secret", "--connect-to", "::[::1]:")
    const answers = { root: read(0), named: read(UIDS.named), listed: read(7006), formerly: read(UIDS.numbered) }
    expect(answers).toEqual({ root: 200, named: 200, listed: 200, formerly: 403 })
  })

  test.each(["a b", "user:group", "*"])("--http-users %j is refused", (value) => {
    const { status, stderr } = server.try(["serve", "--http-users", value])
    expect({ status, stderr }).toEqual({ status: 2, stderr: expect.stringContaining("is not a user") })
  })
})
