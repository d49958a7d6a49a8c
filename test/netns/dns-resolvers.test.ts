/** The host's resolvers at addresses that only exist in a namespace: link-local ones, with a zone. */
import { expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { describeAsRoot } from "../support/needs.ts"
import { hostsOfGroup, scratchDirectory } from "../support/host.ts"

describeAsRoot("the host's resolvers", () => {
  const startHost = hostsOfGroup()

  test("a link-local resolver with a zone answers by UDP and TCP", async () => {
    const space = await startHost("zone")
    for (const command of [
      "link add v0 type veth peer name v1",
      "link set v0 up",
      "link set v1 up",
      "addr add fe80::53/64 dev v0 nodad",
    ])
      space.run(`ip ${command}`)
    using scratch = scratchDirectory()
    const path = join(scratch.path, "resolv.conf")
    writeFileSync(path, "nameserver fe80::53%v0\n")
    const program = join(import.meta.dir, "../support/resolver-query.ts")
    expect(space.run([process.execPath, program, path])).toBe("fe80::53%v0 pdu\nfe80::53%v0 pct\n")
  })
})
