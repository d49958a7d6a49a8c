/** `ovl lab verify` connects to ports of other programs and must close these connections properly. */
import { expect, test } from "bun:test"
import { createServer, type AddressInfo } from "node:net"
import { readGreeting, openTestListeners } from "../../src/lab/verify/test-listeners.ts"
import { describeAsRoot } from "../support/needs.ts"
import { blockThread } from "../support/wait.ts"

const HERE = "/proc/self/ns/net"

describeAsRoot("test listeners", () => {
  test("an IPv4 and an IPv6 listener on the same port reply separately", async () => {
    const port = 27_950
    const listener = { netns: HERE, protocol: "tcp", port } as const
    const four = { ...listener, name: "four", address: "0.0.0.0" }
    using _ = await openTestListeners([four, { ...listener, name: "six", address: "::1" }])
    expect(await readGreeting(HERE, "127.0.0.1", port, 2_000)).toBe("four")
    expect(await readGreeting(HERE, "::1", port, 2_000)).toBe("six")
  })

  test("a port that a program has at another address gets no listener", async () => {
    const port = 27_951
    using _program = Bun.listen({ hostname: "127.0.0.1", port, socket: { data: () => {} } })
    using opened = await openTestListeners([{ netns: HERE, protocol: "tcp", port, name: "db", address: "127.0.0.2" }])
    expect([await readGreeting(HERE, "127.0.0.2", port, 2_000), opened.leftToOwner]).toEqual([null, []])
  })

  test("the name in a greeting is read although this process was held up for longer than the timeout", async () => {
    const server = createServer((peer) => {
      blockThread(400)
      peer.end("web")
    })
    await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening))
    try {
      expect(await readGreeting(HERE, "127.0.0.1", (server.address() as AddressInfo).port, 300)).toBe("web")
    } finally {
      server.close()
    }
  })

  test("a server that waits for a request sees the connection closed, not reset", async () => {
    const { promise, resolve } = Promise.withResolvers<string>()
    const server = createServer((peer) => {
      peer.on("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? "error"))
      peer.on("end", () => resolve("end"))
      peer.resume()
    })
    await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening))
    try {
      expect(await readGreeting(HERE, "127.0.0.1", (server.address() as AddressInfo).port, 2_000)).toBe("")
      expect(await promise).toBe("end")
    } finally {
      server.close()
    }
  })
})
