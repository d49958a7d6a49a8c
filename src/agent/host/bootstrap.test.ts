import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { systemClock, systemRandom } from "../../linux/system-clock.ts"
import { createAuthority } from "../../transport/tls/certificates.ts"
import { makeToken } from "../../transport/tls/join-token.ts"
import { bootstrap } from "./bootstrap.ts"
import { saveIdentity } from "./identity.ts"

const warnings: unknown[] = []
let dataDir: string
let [own, other] = ["", ""]
beforeAll(async () => {
  dataDir = mkdtempSync(join(tmpdir(), "ovl-bootstrap-"))
  const [authority, foreign] = await Promise.all([createAuthority(), createAuthority()])
  own = makeToken(authority.certPem, systemRandom).token
  other = makeToken(foreign.certPem, systemRandom).token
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
afterAll(() => rmSync(dataDir, { recursive: true }))

const start = (token: string | null) =>
  bootstrap({
    mode: "join",
    dataDir,
    name: null,
    defaultName: () => "n1",
    address: "192.168.1.51",
    peerPort: 8300,
    kvPrefix: "ovl",
    servers: ["192.168.1.99"],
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
  expect((await start(other)).identity.name).toBe("n1")
  expect(warnings).toEqual(["other_cluster"])
})
