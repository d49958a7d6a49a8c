/** The matrix of Consul's API for the most telling kinds of callers. `make test SUITE=tenants` runs all. */
import { describe, test } from "bun:test"
import { expectProbesForAll, KINDS, ON_LIMITED_NODE, testKinds } from "./api-tenants-matrix.ts"

test("every endpoint that takes an object or changes something has probes", expectProbesForAll)

describe.each(["server", "client"] as const)("on a %s", (role) => {
  const kinds = [...KINDS, ...ON_LIMITED_NODE].filter(({ quick }) => quick === role)
  testKinds(role, kinds)
})
