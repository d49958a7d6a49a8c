import { expect, test } from "bun:test"
import { asOvlError } from "../../base/errors.ts"
import { type Command, defineCommand } from "../command.ts"
import { bindArguments } from "./bind-arguments.ts"
import { positionalsBeforeCommand, splitLine } from "./split-line.ts"

const it: Command = defineCommand({
  path: ["network", "create"],
  task: "Networks",
  summary: "",
  examples: [{ what: "", line: "ovl network create red" }],
  options: {},
  arguments: {},
  run: async () => 0,
})

async function bind(
  words: string,
  takes: Record<string, "one" | "many" | "command">,
  optional: string[] = [],
): Promise<string> {
  const entries = Object.entries(takes).map(([key, kind]) => {
    return [
      key,
      { name: key.toUpperCase(), description: "The thing", optional: optional.includes(key), takes: kind },
    ] as const
  })
  const command = defineCommand({ ...it, arguments: Object.fromEntries(entries) })
  const line = await splitLine(
    words.split(" ").filter((w) => w !== ""),
    [],
    positionalsBeforeCommand(command),
    "ovl",
  )
  try {
    return JSON.stringify(await bindArguments(command, line))
  } catch (error) {
    return (error as Error).message
  }
}

test("arguments are bound; too few or too many are errors", async () => {
  expect(await bind("a", { name: "one" })).toBe('{"name":"a"}')
  expect(await bind("007", { name: "one" })).toBe('{"name":"007"}')
  expect(await bind("-- -a", { name: "one" })).toBe('{"name":"-a"}')
  expect(await bind("a b c", { names: "many" })).toBe('{"names":["a","b","c"]}')
  expect(await bind("", { file: "one" }, ["file"])).toBe("{}")
  expect(await bind("", { name: "one" })).toBe("network create: NAME is missing")
  expect(await bind("", { names: "many" })).toBe("network create: NAMES is missing")
  expect(await bind("a b", { name: "one" })).toBe('network create: unexpected argument "b"')
  expect(await bind("a", {})).toBe('network create: unexpected argument "a"')
})

test("the hint of a missing argument has an example of the same command", async () => {
  const lines = "ip netns add h1\n  ovl network create red --internal\n  ovl network create green"
  const command = { ...it, examples: [{ what: "", line: lines }] }
  const named = { name: { name: "NAME", description: "Its name" } } as const
  let hint = ""
  try {
    await bindArguments({ ...command, arguments: named }, { options: new Map(), positionals: [], command: null })
  } catch (error) {
    hint = asOvlError(error).hint
  }
  expect(hint).toBe("NAME is its name: ovl network create red --internal")
})

test("the command to run is bound unchanged", async () => {
  expect(await bind("web ls -l", { name: "one", command: "command" })).toBe('{"name":"web","command":["ls","-l"]}')
  expect(await bind("web", { name: "one", command: "command" })).toBe("network create: COMMAND is missing")
  expect(await bind("-- ls -l", { name: "one", command: "command" })).toBe("network create: NAME is missing")
  expect(await bind("", { command: "command" }, ["command"])).toBe('{"command":[]}')
})
