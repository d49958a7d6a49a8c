import { expect, test } from "bun:test"
import type { NodeRecord } from "../nodes/node.ts"
import type { PortMapping } from "../ports/port-mapping.ts"
import { translatedAddressWarnings } from "./unusable-members.ts"

const PUBLIC = "198.51.100.10"

function hintsFor(address: string | null, fields: Partial<NodeRecord>): string[] {
  const node = { name: "vps", address: "10.0.0.4", ...fields } as NodeRecord
  const service = { name: "web", publish: [{ address }, { address }] as PortMapping[] }
  return translatedAddressWarnings({ nodes: new Map([["id", node]]) }, service).map(({ hint }) => hint)
}

test("ports on a node's translated address get one warning, which names the address of its interface", () => {
  for (const fields of [{ publicAddress: PUBLIC }, { observed: [PUBLIC] }])
    expect(hintsFor(PUBLIC, fields)).toEqual([expect.stringContaining("10.0.0.4")])
})

test("ports on all addresses, on an interface's address or on a floating address get no warning", () => {
  expect({
    all: hintsFor(null, { publicAddress: PUBLIC }),
    own: hintsFor(PUBLIC, { publicAddress: PUBLIC, addresses: [PUBLIC] }),
    floating: hintsFor("192.0.2.1", { publicAddress: PUBLIC }),
  }).toEqual({ all: [], own: [], floating: [] })
})
