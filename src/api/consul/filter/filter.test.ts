import { describe, expect, test } from "bun:test"
import { RE2JS } from "re2js"
import { seededRandom } from "../../../../test/support/seed.ts"
import { OvlError } from "../../../base/errors.ts"
import { toByteString } from "../decode.ts"
import { compileFilter } from "./filter.ts"
import { FILTER_DEPTH_MAX, FILTER_MAX_BYTES } from "./parse.ts"
import { Pattern } from "./pattern.ts"
import { SHAPES } from "./shapes.ts"

const instance = (ID: string, service: object, statuses: string[] = []) => ({
  Node: { Node: "n1" },
  Service: { ID, ...service },
  Checks: statuses.map((Status) => ({ Status })),
})

const INSTANCES = [
  instance("a", { Port: 81, Tags: ["v1", "x"], Meta: { env: "prod", "a-b": "x y" } }, ["passing", "passing"]),
  instance("b", { Port: 82, Tags: ["v10"], Meta: { env: 'é"\n' }, EnableTagOverride: true }, ["passing", "critical"]),
  instance("c", { Port: 83, Tags: [], Meta: {}, TaggedAddresses: { lan: { Address: "10.0.0.1", Port: 1 } } }),
]

async function selected(source: string, from = INSTANCES): Promise<string> {
  const filter = await compileFilter(toByteString(source), SHAPES.health)
  return (await filter!.select(from)).map(({ Service }) => Service.ID).join("")
}

describe("a filter", () => {
  test.each([
    ["Service.Port == 82", "b"],
    ['Service.Port!="82"', "ac"],
    ["Service.Meta.env==prod", "a"],
    ["Service.Meta.env != prod", "bc"],
    ["Service.Meta.env == PROD", ""],
    ['Service.Meta.env == ""', ""],
    ['Service.Meta["a-b"] == `x y`', "a"],
    ['Service.Meta.env == "é\\"\\n"', "b"],
    ['Service.Meta.env == "\\xc3\\251\\u0022\\U0000000a"', "b"],
    ["Service.EnableTagOverride == True", "b"],
    ['Service.Kind == ""', "abc"],
    ["v1 in Service.Tags", "a"],
    ['"v1" not in Service.Tags', "bc"],
    ["Service.Tags contains v10", "b"],
    ["Service.Meta not contains env", "c"],
    ["constructor in Service.Meta", ""],
    ["ro in Service.Meta.env", "a"],
    ["ro not in Service.Meta.env", "bc"],
    ["Service.Tags is empty", "c"],
    ["Service.Meta is not empty", "ab"],
    ["Checks is empty", "c"],
    ["Service.Meta.env matches `^p.*d$`", "a"],
    ['Service.Meta.env not matches "(?i)RO"', "bc"],
    ["Service.TaggedAddresses.lan.Port == 1", "c"],
    ["Service.TaggedAddresses.lan.Port != 1", "ab"],
    ["Checks.Status == passing", "ab"],
    ["Checks.Status != passing", "b"],
    ["not Checks.Status == critical", "ac"],
    ["Service.ID == a or Service.ID == b and Service.Port == 83", "a"],
    ["(Service.ID == a or Service.ID == b) and not(Service.Port == 81)", "b"],
    [`${"not ".repeat(FILTER_DEPTH_MAX)}Service.ID == a`, "a"],
  ])("%s selects %p", async (source, ids) => expect(await selected(source)).toBe(ids))

  test("that is absent or empty is none", async () => {
    expect([await compileFilter(undefined, SHAPES.node), await compileFilter("", SHAPES.node)]).toEqual([null, null])
  })

  test.each([
    [" ", "expected a name at byte 2"],
    ["Service.Port = 1", "expected an operator at byte 14"],
    ["(Service.Port == 1", 'expected ")"'],
    ["Service.ID == a-b", 'expected "and", "or" or the end'],
    ['Service.ID == "a', "expected a name"],
    ['Service.ID matches "\\d"', "unknown escape \\d"],
    ["service.ID == a", 'unknown selector "service"; expected one of Node, Service, Checks'],
    ["Service.constructor == a", "unknown selector"],
    ["Service.Tags.x == a", "unknown selector"],
    ["Service.ID == a or Checks.Nope == a", 'unknown selector "Checks.Nope"'],
    ["Service.Port == http", 'Service.Port is a number, and "http" is not'],
    ["Service.EnableTagOverride == yes", "is a boolean"],
    ["Service.Tags == a", "which is a list"],
    ["Service.Tags matches a", "which is a list"],
    ["a in Checks", "which is a list"],
    ["8 in Service.Port", "which is a number"],
    ["Service.ID is empty", "which is a string"],
    ["Node == n1", "which is a structure"],
    ["Service.ID matches `(`", "missing closing )"],
    ["Service.ID matches `(a)\\1`", "invalid escape"],
    ["Service.ID matches `(abcdefgh){1000}`", "too large"],
    ["Service.ID matches `(abcdefgh)\\Q\\E{1000}`", "too large"],
    [`Service.ID matches \`(?i)${"[Ā-𞤀]".repeat(3)}\``, "too large"],
    [Array(5).fill("Service.ID matches `a{1000}`").join(" or "), "too large together"],
    [`${"(".repeat(FILTER_DEPTH_MAX + 1)}Service.ID == a`, "nested deeper"],
    [`Service.ID == ${"a".repeat(FILTER_MAX_BYTES)}`, "longer than"],
  ])("number %# is refused without an element", async (source, problem) => {
    const error = await selected(source, []).catch((thrown) => thrown)
    expect(error).toMatchObject({ httpStatus: 400, message: expect.stringContaining(problem) })
  })

  test("with a pattern that would backtrack gives the answer", async () => {
    const long = [instance("a", { Address: `${"a".repeat(5_000)}!` })]
    expect(await selected("Service.Address not matches `^(a+)+$`", long)).toBe("a")
  })

  test("lets the event loop run during the search of one long text", async () => {
    const filter = await compileFilter("Address matches `a{200}b`", SHAPES.node)
    const selection = filter!.select([{ Address: "a".repeat(10_000) }])
    expect(await Promise.race([selection, new Promise((resolve) => setImmediate(resolve, "turn"))])).toBe("turn")
    expect(await selection).toEqual([])
  })

  test("is refused when it is too much work", async () => {
    const many = Array(10_000).fill(instance("a", { Address: "a".repeat(60_000) }))
    await expect(selected("b in Service.Address", many)).rejects.toThrow("too much work for 10000 elements")
  })
})

describe("fuzzing", () => {
  test("a damaged filter selects, or is refused as the caller's mistake", async () => {
    const random = seededRandom()
    const matches = ["Service.Port == 82", '"v1" not in Service.Tags', "Checks.Status matches `^p`", "Checks is empty"]
    const noise = [...'()[]."`\\ =!-0\0\xff', "not ", " and ", " or ", " in ", "Meta", "__proto__", '["a"]', "\\U"]
    const outcomes = { selected: 0, refused: 0 }
    for (let round = 0; round < 2_000; round++) {
      let source = random.sample(matches, random.whole(1, 3)).join(random.pick([" and ", " or not "]))
      for (let damage = random.below(4); damage > 0; damage--) {
        const at = random.below(source.length + 1)
        source = source.slice(0, at) + random.pick(noise) + source.slice(at + random.below(3))
      }
      try {
        await (await compileFilter(source, SHAPES.health))!.select(INSTANCES)
        outcomes.selected++
      } catch (error) {
        if (!(error instanceof OvlError) || error.httpStatus !== 400) throw new Error(source, { cause: error })
        outcomes.refused++
      }
    }
    expect(Math.min(outcomes.selected, outcomes.refused)).toBeGreaterThan(300)
  })

  test("a pattern finds what re2js finds", () => {
    const random = seededRandom()
    const atoms = "a b K . (?s:.) [^a] \\w \\pL 😀 \\n ^ $ (?m:^) (?m:$) \\b \\B (?i:k) [^\\x00-\\x{10ffff}]".split(" ")
    const pattern = (depth: number): string => {
      if (depth === 0) return random.pick(atoms)
      const inner = pattern(depth - 1) + random.pick(["", "", "|"]) + pattern(random.below(depth))
      return `(${inner})${random.pick(["", "", "*", "+?", "?", "{2}", "{1,2}"])}`
    }
    for (let round = 0; round < 400; round++) {
      const source = pattern(random.below(4))
      const ours = new Pattern(source)
      const theirs = RE2JS.compile(source)
      for (let texts = 0; texts < 8; texts++) {
        const text = Array.from({ length: random.below(6) }, () => random.pick([..."abkK_ \né😀"])).join("")
        const search = ours.search(text)
        let step = search.next()
        while (!step.done) step = search.next()
        expect([source, text, step.value]).toEqual([source, text, theirs.test(text)])
      }
    }
  })
})
