import { expect, test } from "bun:test"
import { listeningPorts } from "./sock-diag.ts"

test.each([
  ["127.0.0.1", "127.0.0.1"],
  ["0.0.0.0", null],
])("lists a TCP listener on %s until it is closed", (hostname, address) => {
  const server = Bun.listen({ hostname, port: 0, socket: { data() {} } })
  const listener = { protocol: "tcp", address, port: server.port } as const
  expect(listeningPorts()).toContainEqual(listener)
  server.stop(true)
  expect(listeningPorts()).not.toContainEqual(listener)
})
