import { expect, test } from "bun:test"
import { nameHint, nearest } from "./nearest.ts"

test("the hint for an unknown name suggests a similar one, or the command that lists all", () => {
  expect(nameHint("bleu", ["red", "blue"], "ovl network ls")).toBe("did you mean blue? ovl network ls shows all")
  expect(nameHint("grey", ["red", "blue"], "ovl network ls")).toBe("see ovl network ls")
  expect(nameHint("red", [], "ovl network ls")).toBe("see ovl network ls")
})

const WORDS = ["network", "node", "serve", "status", "stop", "token", "run", "rm"]

test("finds the nearest word", () => {
  const suggest = (word: string) => nearest(word, WORDS)
  expect(suggest("netwrk")).toBe("network")
  expect(suggest("netwokr")).toBe("network")
  expect(suggest("stauts")).toBe("status")
  expect(suggest("sevre")).toBe("serve")
  expect(suggest("net")).toBe("network")
  expect(suggest("rn")).toBe("run")
})

test("finds nothing if no word is similar", () => {
  for (const word of ["frobnicate", "x", "zz", "kubernetes"]) expect(nearest(word, WORDS)).toBeUndefined()
})
