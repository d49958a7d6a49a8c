import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { askForServers, isClientAt } from "../../transport/server-referral.ts"
import { requestJoin } from "../../transport/tls/request-join.ts"
import { listenForMovedServers, candidateAddresses } from "./server-moved-listener.ts"

const AUTHORITY = "ab".repeat(32)
const NODE_ID = "ef".repeat(32)

test("names the servers to a node that knows the cluster's authority or this node's id, and to nobody else", async () => {
  const free = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data: () => {} } })
  const { port } = free
  free.stop(true)
  const servers = ["10.0.0.1:8300", "[fd00::1]:8300"]
  const listener = listenForMovedServers({
    bind: { host: "127.0.0.1", port },
    authority: () => AUTHORITY,
    nodeId: NODE_ID,
    servers: () => servers,
    candidates: () => servers,
    onCandidates: () => {},
    clock: systemClock,
    log: silentLog,
  })
  expect(await askForServers(`127.0.0.1:${port}`, AUTHORITY, 1_000)).toEqual(servers)
  expect(await askForServers(`127.0.0.1:${port}`, "cd".repeat(32), 1_000)).toEqual([])
  const isHere = (nodeId: string) => isClientAt(nodeId, [`127.0.0.1:${port}`], 1_000)
  expect({ own: await isHere(NODE_ID), other: await isHere("cd".repeat(32)) }).toEqual({ own: true, other: false })
  const token = `ovl1.${Buffer.from(AUTHORITY, "hex").toString("base64url")}.${"0".repeat(12)}.${"s".repeat(32)}`
  await expect(requestJoin({ servers: [`127.0.0.1:${port}`], token, request: async () => ({}) })).rejects.toMatchObject(
    {
      code: "peer_not_server",
      hint: "join at a server: ovl join 10.0.0.1:8300, or at [fd00::1]:8300",
    },
  )
  listener.close()
})

test("looks at the source address, on the ports of the known servers", () => {
  expect(candidateAddresses("192.168.1.71", ["192.168.1.51:8300"])).toEqual(["192.168.1.71:8300"])
  expect(candidateAddresses("::ffff:192.168.1.71", ["192.168.1.51:8300", "192.168.1.52:9300"])).toEqual([
    "192.168.1.71:8300",
    "192.168.1.71:9300",
  ])
  expect(candidateAddresses("fd00::71", ["[fd00::51]:8300"])).toEqual(["[fd00::71]:8300"])
  expect(candidateAddresses("192.168.1.71", [])).toEqual([])
})

test("a connection is reported and closed; a port in use does no harm", async () => {
  const received: string[] = []
  const taken = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data: () => {} } })
  const bind = { host: "127.0.0.1", port: taken.port }
  const options = {
    bind,
    authority: () => AUTHORITY,
    nodeId: NODE_ID,
    servers: () => ["10.0.0.1:8300"],
    candidates: () => ["10.0.0.1:8300"],
    onCandidates: (all: string[]) => received.push(...all),
    clock: systemClock,
  }
  listenForMovedServers({ ...options, log: silentLog }).close()
  taken.stop(true)
  const listener = listenForMovedServers({ ...options, log: silentLog })
  const { promise: closed, resolve } = Promise.withResolvers<void>()
  await Bun.connect({ hostname: "127.0.0.1", port: bind.port, socket: { data: () => {}, close: () => resolve() } })
  await closed
  listener.close()
  expect(received).toEqual(["127.0.0.1:8300"])
})
