/** A daemon with the loopback API and the remote API at once, and a join-only token at both. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"

/** Deriving the key of a backup from its passphrase is slow by design. */
const PASSPHRASE_TIMEOUT_MS = 120_000

describeAsRoot("a server with --https", () => {
  let cluster: TestCluster
  let server: TestNode
  let other: TestNode
  let spare: TestNode
  let config: string[]

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["s1", "c1", "s2"], start: false })
    ;[server, other, spare] = cluster.nodes as [TestNode, TestNode, TestNode]
    const file = join(cluster.scratch, "config.yaml")
    writeFileSync(file, "https: 0.0.0.0:8501\n")
    config = ["--config", file]
    await server.serve({ extra: config })
  })
  afterAll(() => cluster.close())

  const statusOf = ({ machine }: TestNode, url: string, ...options: string[]) =>
    machine.try(["curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}", ...options, url]).stdout
  const remoteCommand = (token: string, at = server, port = 8501) =>
    other.try(["--api-url", `https://${at.address}:${port}`, "--api-token", token, "node", "ls"])
  const pageOf = (node: TestNode) => node.json<{ url: string }>("ui --no-open").url.split("/ui/")[0]

  /** What a local program, a stranger and the holder of a new token get. */
  const answers = (port = 8501) => ({
    local: statusOf(server, "http://127.0.0.1:8500/v1/kv/a", "-X", "PUT"),
    stranger: statusOf(other, `https://${server.address}:${port}/v1/kv/a`),
    withoutTls: statusOf(other, `http://${server.address}:8500/v1/kv/a`),
    holder: remoteCommand(server.ovl("token create --access read"), server, port).status,
  })
  const BOTH = { local: "200", stranger: "403", withoutTls: "000", holder: 0 }

  test("serves local programs without a token, and other machines with TLS and a token", () => {
    expect(answers()).toEqual(BOTH)
    expect(statusOf(server, "https://127.0.0.1:8501/v1/kv/a")).toBe("403")
  })

  test("ui names the loopback listener, doctor finds both ports, and status is ok", () => {
    const { checks } = JSON.parse(server.try(["doctor", "--json", ...config]).stdout) as DoctorView
    const ports = checks.filter(({ name }) => /^port 850/.test(name)).map(({ name, detail }) => `${name} ${detail}`)
    expect({ page: pageOf(server), ports, health: server.status().health }).toEqual({
      page: "http://127.0.0.1:8500",
      ports: [expect.stringMatching(/8500.*by the daemon/), expect.stringMatching(/8501.*by the daemon/)],
      health: "ok",
    })
  })

  test("serves both after the authority is replaced", () => {
    server.ovl("authority rotate")
    expect(answers()).toEqual(BOTH)
  })

  test("a port that is taken ends a first start before a cluster is founded", () => {
    const directories = ["--data-dir", join(cluster.scratch, "second"), "--run-dir", "/run/second"]
    const listeners = ["--http", "off", "--bind", "0.0.0.0:8301", "--https", "0.0.0.0:8501"]
    const { status, stderr } = server.try(["serve", ...directories, ...listeners])
    const isFounded = existsSync(join(cluster.scratch, "second/store"))
    expect({ status, stderr, isFounded }).toEqual({
      status: 4,
      stderr: expect.stringContaining("--https ADDR:PORT"),
      isFounded: false,
    })
  })

  test("both can have the same port at different addresses", async () => {
    await server.stop()
    await server.resume({ extra: ["--https", `${server.address}:8500`] })
    expect(answers(8500)).toEqual(BOTH)
  })

  test("with --http off, ui names the remaining listener, which needs TLS and a token also on loopback", async () => {
    await server.stop()
    await server.resume({ extra: ["--http", "off", "--https", "127.0.0.1:8501"] })
    expect({ page: pageOf(server), keys: statusOf(server, "https://127.0.0.1:8501/v1/kv/a") }).toEqual({
      page: "https://127.0.0.1:8501",
      keys: "403",
    })
  })

  test(
    "after a restore, a join-only token is still refused at both listeners, and joins a node",
    async () => {
      const token = server.ovl("token create --join-only")
      const backup = join(cluster.scratch, "backup")
      const passphrase = join(cluster.scratch, "passphrase")
      writeFileSync(passphrase, "a passphrase for the test")
      server.ovl(`backup save ${backup} --passphrase-file ${passphrase}`, { timeoutMs: PASSPHRASE_TIMEOUT_MS })
      await server.stop()
      const restore = ["--restore", backup, "--passphrase-file", passphrase]
      await spare.launch(["serve", ...restore, "--advertise", spare.address, ...config])
      expect({
        listed: spare.ovl("token ls"),
        remote: remoteCommand(token, spare).stderr,
        local: statusOf(spare, `http://127.0.0.1:8500/v1/kv/a?token=${token}`),
      }).toEqual({
        listed: expect.stringContaining("client join-only"),
        remote: expect.stringContaining("only joins nodes"),
        local: "403",
      })
      await other.launch(["join", spare.address, "--token", token, "--name", other.name, "--advertise", other.address])
      expect(spare.nodes().map(({ name }) => name)).toContain("c1")
    },
    3 * PASSPHRASE_TIMEOUT_MS,
  )
})
