import { expect } from "bun:test"
import { closeSync, openSync } from "node:fs"
import * as addr from "./addr.ts"
import * as link from "./link.ts"
import * as route from "./route.ts"
import { NetlinkSocket } from "./socket.ts"
import { decodeNamespaceDump, dumpNamespace } from "./namespace-dump.ts"
import { NOT_ROOT, testUnless } from "../../test/support/needs.ts"

testUnless(NOT_ROOT)("a dump contains what the lists contain, and equal states give equal bytes", () => {
  const namespace = openSync("/proc/thread-self/ns/net", "r")
  try {
    const first = dumpNamespace(namespace)!.slice()
    expect(dumpNamespace(namespace)).toEqual(first)
    const { links, addresses, routes } = decodeNamespaceDump(first)
    using socket = NetlinkSocket.open()
    expect(links.map(({ name }) => name).sort()).toEqual(
      link
        .list(socket)
        .map(({ name }) => name)
        .sort(),
    )
    expect(addresses.map(({ address }) => address).sort()).toEqual(
      addr
        .list(socket)
        .map(({ address }) => address)
        .sort(),
    )
    expect(routes.filter(({ table }) => table === 254)).toEqual(route.list(socket))
  } finally {
    closeSync(namespace)
  }
})
