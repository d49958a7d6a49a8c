import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { systemClock, systemRandom } from "../../linux/runtime/system-clock.ts"
import { createAuthority, createKeyAndRequest, signRequest } from "../../transport/tls/certificates.ts"
import { makeToken } from "../../transport/tls/join-token.ts"
import { bootstrap } from "./bootstrap.ts"
import { saveIdentity } from "./identity.ts"

const warnings: unknown[] = []
let dataDir: string
let own = ""
let other = ""
/** A TLS server whose certificate is signed by the node's own certificate authority. */
let ownServer: Bun.TCPSocketListener
beforeAll(async () => {
  dataDir = mkdtempSync(join(tmpdir(), "ovl-bootstrap-"))
  const [authority, foreign] = await Promise.all([createAuthority(), createAuthority()])
  own = makeToken(authority.certPem, systemRandom).token
  other = makeToken(foreign.certPem, systemRandom).token
  const node = { nodeId: "b".repeat(64), name: "s1" }
  const { keyPem, csrPem } = await createKeyAndRequest(node)
  const tls = { key: keyPem, cert: await signRequest(authority, csrPem, { ...node, role: "server", days: 1 }) }
  ownServer = Bun.listen({ hostname: "127.0.0.1", port: 0, tls, socket: { data() {} } })
  saveIdentity(dataDir, {
    format: 1,
    nodeId: "a".repeat(64),
    name: "n1",
    role: "client",
    clusterId: "c",
    recoveryEpoch: 0,
    kvPrefix: "ovl",
    address: "192.168.1.51",
    servers: [],
    certPem: "",
    keyPem: "",
    caPem: authority.certPem,
  })
})
afterAll(() => {
  ownServer.stop(true)
  rmSync(dataDir, { recursive: true })
})

/** An address at which nothing listens. */
function closedAddress(): string {
  const listener = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data() {} } })
  const { port } = listener
  listener.stop(true)
  return `127.0.0.1:${port}`
}

const start = (token: string | null, servers = [closedAddress()]) =>
  bootstrap({
    mode: "join",
    dataDir,
    name: null,
    defaultName: () => "n1",
    address: "192.168.1.51",
    peerPort: 8300,
    kvPrefix: "ovl",
    servers,
    server: false,
    token,
    version: "",
    underlayMtu: 1500,
    bootId: "",
    clock: systemClock,
    random: systemRandom,
    log: { ...silentLog, warn: (_message, fields) => void warnings.push(fields?.code) },
  })

test("a node resumes without a token, with one of its own cluster and with a malformed one", async () => {
  for (const token of [null, own, "malformed"]) expect((await start(token)).identity.name).toBe("n1")
})

test("a node resumes with a token of another cluster, and warns of it", async () => {
  expect(warnings).toEqual([])
  const answering = `127.0.0.1:${ownServer.port}`
  for (const servers of [[answering], [closedAddress(), answering]])
    expect((await start(other, servers)).identity.name).toBe("n1")
  expect(warnings.splice(0)).toEqual(["other_cluster", "other_cluster"])
})

test("a node whose servers are unreachable resumes, and does not call the token one of another cluster", async () => {
  for (const servers of [[closedAddress()], [closedAddress(), closedAddress()]])
    expect((await start(other, servers)).identity.name).toBe("n1")
  expect(warnings.splice(0)).toEqual(["peer_refused", "join_failed"])
})
