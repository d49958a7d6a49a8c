/** Access rules of the HTTP API over TCP, tested with curl on the node itself. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { words } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

const RECORD = '{"mtu":0,"secure":false,"subnets":[{"SubnetIP":"10.65.10.0/24","GwIP":"10.65.10.1/24","Vni":256}]}'
const FLAGS = 3304740253564472344n

interface Answer {
  status: number
  headers: Map<string, string>
  body: string
}

describeAsRoot("the API over TCP", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let writer: string
  let reader: string
  let red: string
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], serve: ["--kv-prefix", "swarm"] })
    one = cluster.node("n1")
    two = cluster.node("n2")
    red = one.ovl("network create red --subnet 10.65.10.0/24")
    writer = one.ovl("token create --access write")
    reader = one.ovl("token create --access read")
    one.ovl("run -d --network red --name home")
  })
  afterAll(() => cluster.close())

  /** Options of curl, then the path. */
  const ask = (node: TestNode, path: string, ...options: string[]): Answer => {
    const url = path.startsWith("http") ? path : `http://127.0.0.1:8500${path}`
    const text = node.machine.run(["curl", "-sS", "-i", "--path-as-is", "--max-time", "5", ...options, url])
    const [head = "", ...rest] = text.split("\r\n\r\n")
    const [first = "", ...lines] = head.split("\r\n")
    const headers = new Map(
      lines.map((line): [string, string] => {
        const at = line.indexOf(":")
        return [line.slice(0, at).toLowerCase(), line.slice(at + 1).trim()]
      }),
    )
    return { status: Number(first.split(" ")[1]), headers, body: rest.join("\r\n\r\n") }
  }
  const bearer = (token: string) => ["-H", `Authorization: Bearer ${token}`]
  const put = (value: string) => ["-X", "PUT", "--data-binary", value]

  test("every path, with no token, one that reads and one that writes, on a server and on a client node", () => {
    const newNetwork = (name: string) => [
      "-X",
      "POST",
      "-H",
      "content-type: application/json",
      "-d",
      `{"name":"${name}"}`,
    ]
    const table: [string, string[], string][] = [
      // Method, path, and the status without a token, with one that reads and with one that writes.
      ["/v1/kv/plain", put("x"), "200 403 200"],
      ["/v1/kv/plain", [], "200 200 200"],
      ["/v1/kv/?recurse", [], "200 200 200"],
      ["/v1/status/leader", [], "200 200 200"],
      ["/healthz", [], "200 200 200"],
      ["/metrics", [], "200 200 200"],
      ["/openapi.json", [], "200 200 200"],
      ["/api/v1/networks", [], "401 200 200"],
      ["/api/v1/networks/red", [], "401 200 200"],
      ["/api/v1/endpoints", [], "401 200 200"],
      ["/api/v1/nodes", [], "401 200 200"],
      ["/api/v1/status", [], "401 200 200"],
      ["/api/v1/tokens", [], "401 200 200"],
      ["/api/v1/networks", newNetwork("made"), "401 403 201"],
      ["/api/v1/networks/made", ["-X", "DELETE"], "401 403 204"],
      ["/api/v1/nodes/nowhere", ["-X", "DELETE"], "401 403 404"],
      ["/v1/snapshot", [], "403 403 .*"],
      ["/v1/operator/raft/configuration", [], "403 403 .*"],
      ["/api/v1/nonsense", [], "401 (404|403) 404"],
      ["/nonsense", [], "404 404 404"],
    ]
    const failures: string[] = []
    for (const node of [one, two]) {
      for (const [path, options, wanted] of table) {
        const answers = [[], bearer(reader), bearer(writer)].map(
          (token) => ask(node, path, ...options, ...token).status,
        )
        if (!new RegExp(`^${wanted}$`).test(answers.join(" ")))
          failures.push(`${node.name} ${path}: ${answers.join(" ")}`)
      }
    }
    expect(failures).toEqual([])
  })

  test("forged, expired and revoked tokens are refused, in every header", async () => {
    const last = writer.at(-1) === "0" ? "1" : "0"
    expect(ask(one, "/api/v1/networks", ...bearer(`${writer.slice(0, -1)}${last}`)).status).toBe(403)
    expect(ask(one, "/api/v1/networks", ...bearer("x".repeat(5000))).status).toBe(403)
    expect(ask(one, "/api/v1/networks", "-H", `X-Consul-Token: ${reader}`).status).toBe(200)
    expect(ask(one, `/api/v1/networks?token=${reader}`).status).toBe(200)
    const short = one.ovl("token create --access read --ttl 1s")
    const { id, token } = one.json<{ id: string; token: string }>("token create --access write")
    expect(ask(one, "/api/v1/networks", ...bearer(token)).status).toBe(200)
    one.ovl(`token rm ${id}`)
    expect(ask(one, "/api/v1/networks", ...bearer(token)).status).toBe(403)
    await until(() => ask(one, "/api/v1/networks", ...bearer(short)).status === 403, "the short token has expired")
    const refused = JSON.parse(ask(one, "/api/v1/networks").body) as { error: { code: string; hint: string } }
    expect(refused.error).toMatchObject({ code: "token_missing", hint: expect.stringContaining("token create") })
  })

  test("a foreign Host is refused without a token, and a foreign Origin also with one", () => {
    const status = (...headers: string[]) =>
      ask(one, "/v1/kv/plain", ...headers.flatMap((header) => ["-H", header])).status
    expect(status("Host: evil.example")).toBe(403)
    expect(status("Host: evil.example:8500")).toBe(403)
    expect(status("Host: localhost.evil.example")).toBe(403)
    expect(status("Host: localhost")).toBe(200)
    expect(status("Host: localhost:8500")).toBe(200)
    expect(status("Host: [::1]:8500")).toBe(200)
    expect(status("Host: 127.0.0.1:8500")).toBe(200)
    expect(status("Origin: http://evil.example")).toBe(403)
    expect(status("Origin: http://evil.example", `Authorization: Bearer ${writer}`)).toBe(403)
    expect(status("Origin: null")).toBe(403)
    expect(status("Origin: http://127.0.0.1:9999")).toBe(403)
    expect(status("Origin: http://127.0.0.1:8500")).toBe(200)
  })

  test("curl -v of a network's key on both nodes, by localhost", () => {
    for (const node of [one, two]) {
      const url = `http://localhost:8500/v1/kv/swarm/docker/network/v1.0/overlay/network/${red}/`
      const result = node.machine.try(["curl", "-v", "-s", url])
      expect(result.status).toBe(0)
      expect(result.stderr).toMatch(/< HTTP\/1\.1 200 OK/)
      expect(result.stderr).toMatch(/< Content-Type: application\/json/i)
      expect(result.stderr).toMatch(/< X-Consul-Index: \d+/i)
      expect(result.stderr).toMatch(/< X-Consul-Knownleader: true/i)
      expect(result.stderr).toMatch(/< X-Consul-Lastcontact: \d+/i)
      const rows = JSON.parse(result.stdout.replace(/("Flags":)(\d+)/, '$1"$2"')) as Record<string, unknown>[]
      expect(rows).toHaveLength(1)
      expect(rows[0]).toMatchObject({
        Key: `swarm/docker/network/v1.0/overlay/network/${red}/`,
        Flags: String(FLAGS),
        LockIndex: 0,
        CreateIndex: expect.any(Number),
        ModifyIndex: expect.any(Number),
      })
      expect(atob(String(rows[0]?.Value))).toBe(RECORD)
      expect(ask(node, `${url}?raw`).body).toBe(RECORD)
    }
  })

  test("protected keys cannot be written or deleted; keys beside them can", () => {
    const key = `/v1/kv/swarm/docker/network/v1.0/overlay/network/${red}/`
    for (const node of [one, two]) {
      for (const token of [[], bearer(writer)]) {
        expect(ask(node, key, ...put("{}"), ...token).status).toBe(403)
        expect(ask(node, "/v1/kv/swarm/docker/network/mine", ...put("x"), ...token).status).toBe(403)
        expect(ask(node, key, "-X", "DELETE", ...token).status).toBe(403)
        expect(ask(node, "/v1/kv/swarm/docker/network/?recurse", "-X", "DELETE", ...token).status).toBe(403)
        expect(ask(node, "/v1/kv/swarm/docker/network/v1.0/?recurse", "-X", "DELETE", ...token).status).toBe(403)
        const other = `/v1/kv/swarm/../swarm/docker/network/${red}`
        expect(ask(node, other, ...put("x"), ...token).status).not.toBe(200)
      }
      expect(ask(node, "/v1/kv/swarm/docker/networking", ...put("x")).body).toBe("true")
      expect(ask(node, "/v1/kv/swarm/docker/beside", ...put("x")).body).toBe("true")
      expect(ask(node, "/v1/kv/swarm/docker/?recurse", "-X", "DELETE")).toMatchObject({ status: 200, body: "true" })
      expect(ask(node, "/v1/kv/swarm/docker/beside").status).toBe(404)
      expect(ask(node, "/v1/kv/swarm/docker/networking").status).toBe(404)
      expect(ask(node, "/v1/kv/?recurse", "-X", "DELETE")).toMatchObject({ status: 200, body: "true" })
      expect(ask(node, `${key}?raw`).body).toBe(RECORD)
    }
    expect(one.network("red").id).toBe(red)
    two.ovl("run -d --network red --name after")
    two.exec("after", "ping -c1 -W1 home")
  })

  test("no secret appears in the KV, events, metrics or lists, whatever the token", () => {
    const secrets = [writer, reader, writer.split(".").at(-1)!, "PRIVATE KEY"]
    const shown = [
      "/v1/kv/?recurse",
      "/v1/kv/?keys",
      "/metrics",
      "/api/v1/tokens",
      "/api/v1/status",
      "/api/v1/nodes",
      "/openapi.json",
    ]
    for (const node of [one, two]) {
      const text = shown.map((path) => ask(node, path, ...bearer(writer)).body).join("\n")
      for (const secret of secrets) expect(text).not.toContain(secret)
      const keys = JSON.parse(ask(node, "/v1/kv/?keys").body) as string[]
      expect(keys.every((key) => key.startsWith("swarm/docker/"))).toBe(true)
    }
    const stored = one.machine.sh(`cat ${one.dataDir}/store/* | strings -n 20`)
    expect(stored).not.toContain(writer)
    expect(stored).not.toContain(writer.split(".").at(-1)!)
  })

  test("files are 0600 and directories 0700; the socket belongs to root", () => {
    for (const node of [one, two]) {
      const modes = node.machine.sh(`find ${node.dataDir} /run/ovl -printf '%m %y %p\\n'`).trim().split("\n")
      const workloadEtcFile = /workloads\/[^/]+\/(hosts|hostname|resolv.conf|nsswitch.conf)$/
      const open = modes.filter((line) => !/^(700 d|600 f|6[0-6]0 s)/.test(line) && !workloadEtcFile.test(line))
      expect(open).toEqual([])
    }
  })

  test("the API listens on loopback only, and port 8300 accepts only members", () => {
    const listening = one.machine
      .run("ss -Hltn")
      .split("\n")
      .map((line) => line.split(/\s+/)[3])
      .filter(Boolean)
    expect(listening.sort()).toEqual(["*:8300", "127.0.0.1:8500"])
    expect(cluster.outside.try(`curl -s --max-time 2 http://${one.address}:8500/v1/kv/plain`).status).not.toBe(0)
    const tls = cluster.outside.try(["curl", "-sk", "--max-time", "2", `https://${one.address}:8300/v1/kv/?recurse`])
    expect(tls.stdout).toBe("")
    expect(one.status().health).toBe("ok")
  })

  test("a listener beyond loopback requires TLS, and a token for every path", async () => {
    await two.stop()
    await two.resume({ extra: ["--http", `${two.address}:8501`] })
    const far = (path: string, ...options: string[]) =>
      cluster.outside.try([
        "curl",
        "-sk",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}",
        "--max-time",
        "3",
        ...options,
        `https://${two.address}:8501${path}`,
      ]).stdout
    expect(cluster.outside.try(`curl -s --max-time 2 http://${two.address}:8501/healthz`).stdout).toBe("")
    expect(far("/v1/kv/?recurse")).toBe("403")
    expect(far("/v1/kv/far", ...put("x"))).toBe("403")
    expect(far("/v1/kv/far", ...put("x"), ...bearer(reader))).toBe("403")
    expect(far("/v1/kv/far", ...put("x"), ...bearer(writer))).toBe("200")
    expect(far("/v1/kv/far", ...bearer(reader))).toBe("200")
    expect(far("/api/v1/networks", ...bearer(reader))).toBe("200")
    expect(far("/api/v1/networks")).toBe("401")
  })

  test("a user without root or a daemon runs commands on a server, and on no client", async () => {
    await one.launch(["serve", "--advertise", one.address, "--http", "0.0.0.0:8501"])
    const token = one.ovl("token create --access write")
    const user = words("setpriv --reuid 65534 --regid 65534 --clear-groups")
    const far = (line: string, url = `https://${one.address}:8501`) =>
      cluster.outside.try([...user, ...one.program, ...words(line)], {
        env: { OVL_API_URL: url, OVL_API_TOKEN: token, HTTPS_PROXY: "http://127.0.0.1:9" },
      })
    for (const [line, output] of [
      ["network create far", /^[0-9a-f]{64}$/m],
      ["run -d --network far --name afar -- sh -c pwd", /^afar$/m],
      ["logs -f afar", /^\/$/m],
      ["capture home -w - --for 100ms", /^\n\r\r\n/],
      ["kv get far", /^x$/m],
      ["snapshot save -", /^ovlsnap1/],
    ] as const) {
      const { status, stdout, stderr } = far(line)
      expect([line, status, stdout], stderr).toEqual([line, 0, expect.stringMatching(output)])
    }
    const atClient = far("status", `https://${two.address}:8501`)
    expect(atClient).toMatchObject({ status: 5, stderr: expect.stringContaining("not a server") })
    expect(far("status", `https://${one.address}:8502`).status).toBe(6)
    expect(far("status", `https://${one.address}:8300`).stderr).not.toContain("fetch()")
    const named = ["-k", "-H", "Host: ovl.example.org", ...bearer(writer)]
    expect(ask(one, "https://127.0.0.1:8501/api/v1/networks", ...named).status).toBe(200)
  })

  test("--http-auth required closes the loopback listener to callers without a token", async () => {
    await one.launch(["serve", "--advertise", one.address, "--http-auth", "required"])
    const paths = ["/v1/kv/far", "/v1/kv/?keys", "/v1/catalog/services", "/metrics", "/healthz"]
    const statuses = (...options: string[]) => paths.map((path) => ask(one, path, ...options).status)
    expect(statuses()).toEqual([403, 403, 403, 401, 401])
    expect(statuses(...bearer("of-consul"))).toEqual([403, 403, 403, 403, 403])
    expect(one.ovl(`--api-url http://localhost:8500 --api-token ${reader} kv get far`)).toBe("x")
  })
})
