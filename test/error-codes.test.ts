/** The compiler checks that each code has a row, and that its row allows the kind; this checks the rows themselves. */
import { describe, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { allCodes, CODE_SUBJECTS, codeNear, type ErrorCode, findCode } from "../src/base/codes/codes.ts"
import { OvlError } from "../src/base/errors.ts"

const rows = CODE_SUBJECTS.flatMap(({ codes }) => Object.entries(codes))
const sources = [...new Bun.Glob("src/**/*.ts").scanSync(`${import.meta.dir}/..`)]
  .filter((file) => !file.includes("/codes/") && !file.endsWith(".test.ts"))
  .map((file) => readFileSync(`${import.meta.dir}/../${file}`, "utf8"))
  .join("\n")

describe("the tables of error codes", () => {
  test("have no code that nothing uses", () => {
    const isUsed = (code: string) => sources.includes(code.endsWith("*") ? `\`${code.slice(0, -1)}` : `"${code}"`)
    expect(allCodes().filter((code) => !isUsed(code))).toEqual([])
  })

  test("have each code once", () => {
    expect(new Set(allCodes()).size).toBe(allCodes().length)
  })

  test("say for each code where it appears: as an error, as a problem of `ovl status`, or both", () => {
    for (const [code, row] of rows) expect(row.kinds.length > 0 || row.problem !== undefined, code).toBe(true)
  })

  test("consist of whole sentences", () => {
    for (const [code, { means, causes, remedy }] of rows)
      for (const text of [means, causes, remedy]) expect(text, code).toMatch(/^\S.*[.)]$/)
  })
})

test("an error has the kind of its code, unless the code has several", () => {
  for (const [code, { kinds }] of rows.filter(([, row]) => row.kinds.length === 1))
    expect([code, new OvlError(code as ErrorCode, "").kind]).toEqual([code, kinds[0]!])
  expect(new OvlError("linux_enoent", "").kind).toBe("failed")
  expect(new OvlError("linux_enoent", "", { kind: "not_found" }).exitStatus).toBe(3)
  expect(OvlError.received({ code: "subnet_overlap", message: "", kind: "invalid" }).kind).toBe("invalid")
})

test("a code is found by its name or by its family", () => {
  expect(findCode("subnet_overlap")?.kinds).toEqual(["conflict"])
  expect(findCode("linux_enoent")?.means).toContain("system call")
  for (const code of ["linux_*", "linux_", "nonsense", "toString", ""])
    expect([code, findCode(code)]).toEqual([code, undefined])
  expect(codeNear("subnet-overlaps")).toBe("subnet_overlap")
  expect(codeNear("overlap")).toBe("subnet_overlap")
  expect(codeNear("qqqqqqq")).toBeUndefined()
})
