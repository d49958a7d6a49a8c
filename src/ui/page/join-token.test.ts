import { expect, test } from "bun:test"
import { forJoinsAlone } from "./join-token.ts"

const NEW = { name: "n1", state: "alive", version: "0.5.0" } as const
const OLD = { name: "n2", state: "failed", version: "0.4.0" } as const

test("a join token is join-only, also beside an older node that has left", () => {
  expect(forJoinsAlone({ role: "server" }, [NEW, { ...OLD, state: "left" }])).toEqual({
    spec: { role: "server", joinOnly: true },
    caveat: "",
  })
})

test("beside an older node it opens the API too, and the dialog names that node", () => {
  expect(forJoinsAlone({}, [NEW, OLD])).toEqual({ spec: {}, caveat: expect.stringMatching(/opens the API.*: n2\.$/) })
})

test("a token for the API stays as it is", () => {
  expect(forJoinsAlone({ access: "read" }, [NEW])).toEqual({ spec: { access: "read" }, caveat: "" })
})
