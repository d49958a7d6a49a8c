import { expect, test } from "bun:test"
import { nameHint, nearest } from "./nearest.ts"

test("the hint for an unknown name suggests a similar one, or the command that lists all", () => {
  expect(nameHint("bleu", ["red", "blue"], "ovl network ls")).toBe("did you mean blue? ovl network ls shows all")
  expect(nameHint("grey", ["red", "blue"], "ovl network ls")).toBe("see ovl network ls")
  expect(nameHint("red", [], "ovl network ls")).toBe("see ovl network ls")
})

const WORDS = ["network", "node", "serve", "status", "stop", "token", "run", "rm"]

test("finds the nearest word", () => {
  const meant = (word: string) => nearest(word, WORDS)
  expect(meant("netwrk")).toBe("network")
  expect(meant("netwokr")).toBe("network")
  expect(meant("stauts")).toBe("status")
  expect(meant("sevre")).toBe("serve")
  expect(meant("net")).toBe("network")
  expect(meant("rn")).toBe("run")
})

test("finds nothing if no word is similar", () => {
  for (const word of ["frobnicate", "x", "zz", "kubernetes"]) expect(nearest(word, WORDS)).toBeUndefined()
})
