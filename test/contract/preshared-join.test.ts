/** A join with a preshared token over real TLS on loopback, against the cluster's handler and against false servers. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { OvlError } from "../../src/base/errors.ts"
import { VERSION } from "../../src/base/version.ts"
import type { LocalCluster } from "../../src/cluster/local-cluster.ts"
import { readRecord } from "../../src/cluster/records.ts"
import { clusterHandler } from "../../src/cluster/rpc/peer-handler.ts"
import { provenAddresses, survey } from "../../src/daemon/unattended/survey.ts"
import { systemClock, systemRandom } from "../../src/linux/runtime/system-clock.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import type { Store } from "../../src/store/store.ts"
import type { PeerHandler } from "../../src/transport/peer.ts"
import { JOIN_METHOD, PROVE_TOKEN_METHOD } from "../../src/transport/session/server-session.ts"
import { connectWithoutCertificate } from "../../src/transport/tls/connect-tls.ts"
import { listenTls } from "../../src/transport/tls/listen-tls.ts"
import { connectProven } from "../../src/transport/tls/preshared-join.ts"
import { generatePresharedToken, parsePresharedToken } from "../../src/transport/tls/preshared-token.ts"
import { joinRequest, newCluster, outcome, PassingClock, SERVER_ID } from "./cluster-harness.ts"
import { CLUSTER, SERVER } from "./transport-harness.ts"
import { credentialsOf } from "./transport-tls-fixture.ts"

const TTL_MS = 1_000
const TEXT = generatePresharedToken(systemRandom, new PassingClock().now() + TTL_MS)
const TOKEN = parsePresharedToken(TEXT)

const open: { close(): unknown }[] = []
let clock: PassingClock
let store: Store
let cluster: LocalCluster
let trueServer: string

async function listen(call: PeerHandler["call"], identity = CLUSTER): Promise<string> {
  const credentials = await credentialsOf(SERVER, "ours")
  const handler = { call, subscribe() {} }
  const listener = await listenTls({ host: "127.0.0.1", port: 0, cluster: identity, handler, credentials })
  open.push(listener)
  return `127.0.0.1:${listener.port}`
}

async function joinAt(address: string, token = TOKEN): Promise<unknown> {
  const server = await connectProven({ address, token, clock: systemClock })
  open.push(server)
  return server.join(() => joinRequest(cluster))
}

beforeEach(async () => {
  clock = new PassingClock()
  store = await openMemoryStore({ clock })
  cluster = await newCluster(store, clock, undefined, TOKEN)
  await cluster.updateNode({ id: SERVER_ID, facts: { version: VERSION } })
  open.push(store, cluster)
  trueServer = await listen(clusterHandler(cluster).call)
})
afterEach(async () => {
  for (const item of open.splice(0).reverse()) await item.close()
})

test("a host joins without sending the token or its hash", async () => {
  let sent = ""
  const recording = await listen((method, params, context) => {
    sent += JSON.stringify(params)
    return clusterHandler(cluster).call(method, params, context)
  })
  expect(await joinAt(recording)).toMatchObject({ node: { joinToken: TOKEN.id } })
  expect(sent).not.toContain(TEXT.slice(-20))
  expect(sent).not.toContain(TOKEN.hash)
})

test("a server that reflects the host's proof gets no request", async () => {
  const calls: string[] = []
  const mirror = await listen(async (method, params) => {
    calls.push(method)
    return (params as { proof: string }).proof
  })
  expect(await outcome(joinAt(mirror))).toEndWith("its proof of the token is wrong")
  expect(calls).toEqual([PROVE_TOKEN_METHOD])
})

test.each([PROVE_TOKEN_METHOD, JOIN_METHOD])("%s refuses a relayed proof, also with its binding", async (method) => {
  let relayed = ""
  const relay = await listen(async (_, params, { binding }) => {
    const { ca } = await credentialsOf(SERVER, "ours")
    const connection = await connectWithoutCertificate({ address: trueServer, ca })
    open.push(connection)
    relayed = await outcome(
      connection.call(method, { ...(await joinRequest(cluster)), ...(params as object), binding }),
    )
    return null
  })
  await outcome(joinAt(relay))
  expect(relayed).toStartWith("forbidden token_unknown")
})

test("the text of an unproven server does not reach the operator", async () => {
  const refusing = await listen(() => Promise.reject(new OvlError("token_expired", "planted", { hint: "planted" })))
  const { code, message, hint } = (await joinAt(refusing).catch((error) => error)) as OvlError
  expect(code).toBe("server_unproven")
  expect(message + hint).not.toContain("planted")
})

test("a false server does not hide a true one", async () => {
  const findings = await survey([await listen(async () => null), trueServer], TOKEN, systemClock)
  expect(provenAddresses(findings)).toEqual([trueServer])
})

test("a host does not choose between two clusters with its token", async () => {
  const second = await listen(clusterHandler(cluster).call, { ...CLUSTER, clusterId: "f".repeat(32) })
  const findings = await survey([trueServer, second], TOKEN, systemClock)
  expect(() => provenAddresses(findings)).toThrow("several clusters have the token")
})

test("an expired token joins no host, and neither does its secret with a later expiry", async () => {
  await clock.pass(TTL_MS)
  const extended = { ...parsePresharedToken(TEXT.replace(".2026", ".2036")), id: TOKEN.id }
  expect(await outcome(joinAt(trueServer))).toStartWith("forbidden token_expired")
  expect(await outcome(joinAt(trueServer, extended))).toContain("it does not have the token")
})

test("the stored hash of an ordinary token proves nothing", async () => {
  const record = readRecord(store, "tokens", (await cluster.createToken({})).id)!
  expect(await outcome(joinAt(trueServer, record))).toContain("it does not have the token")
})
