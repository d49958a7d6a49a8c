import { expect, test } from "bun:test"
import { type Command, defineCommand } from "../command.ts"
import type { OptionTable } from "../option.ts"
import { resolveOptions } from "./resolve-options.ts"
import { splitLine } from "./split-line.ts"

const OPTIONS: OptionTable = {
  "data-dir": { kind: "text", value: "DIR", default: "/var/lib/ovl", config: "data-dir", description: "" },
  subnet: { kind: "list", value: "CIDR", description: "" },
  label: { kind: "pair", value: "K=V", description: "" },
  internal: { kind: "flag", description: "" },
  help: { kind: "flag", commandLineOnly: true, description: "" },
}

const it: Command = defineCommand({
  path: ["network", "create"],
  task: "Networks",
  summary: "",
  examples: [{ what: "", line: "ovl network create red" }],
  options: OPTIONS,
  arguments: {},
  run: async () => 0,
})

async function resolve(words: string[], env: Record<string, string> = {}, file: Record<string, string[]> = {}) {
  const configuration = new Map(Object.entries(file).map(([key, texts]) => [key, { given: key, texts }]))
  const { options } = await splitLine(words, [OPTIONS], null, "ovl")
  return resolveOptions(OPTIONS, it, options, env, configuration)
}

test("precedence: line, variable, file, default", async () => {
  const line = ["--data-dir", "/line"]
  const env = { OVL_DATA_DIR: "/variable" }
  const file = { "data-dir": ["/file"] }
  const chosen = async (...given: Parameters<typeof resolve>) => {
    const { values, origins } = await resolve(...given)
    return `${values["data-dir"]} (${origins["data-dir"]})`
  }
  expect(await chosen(line, env, file)).toBe("/line (line)")
  expect(await chosen([], env, file)).toBe("/variable (variable)")
  expect(await chosen([], {}, file)).toBe("/file (file)")
  expect(await chosen([], {}, {})).toBe("/var/lib/ovl (default)")
})

test("an empty variable counts as unset", async () => {
  expect((await resolve([], { OVL_DATA_DIR: "" })).values["data-dir"]).toBe("/var/lib/ovl")
})

test("a flag that the file turned on can be turned off", async () => {
  const file = { "network.create.internal": ["true"] }
  expect((await resolve([], {}, file)).values.internal).toBe(true)
  expect((await resolve([], { OVL_INTERNAL: "false" }, file)).values.internal).toBe(false)
  expect((await resolve(["--no-internal"], {}, file)).values.internal).toBe(false)
})

test("lists in variables are separated by commas, pairs by lines", async () => {
  const { values } = await resolve([], { OVL_SUBNET: "10.1.0.0/24,10.2.0.0/24", OVL_LABEL: "a=1,2\nb=3\n" })
  expect(values.subnet).toEqual(["10.1.0.0/24", "10.2.0.0/24"])
  expect(values.label).toEqual(["a=1,2", "b=3"])
  const labels = async (text: string) => (await resolve([], { OVL_LABEL: text })).values.label
  expect(await labels("a=b,c=d")).toEqual(["a=b", "c=d"])
  expect(await labels("a=1,2,b=3")).toEqual(["a=1,2", "b=3"])
  expect(await labels("a=x,b=y\n")).toEqual(["a=x,b=y"])
})

test("help has no variable", async () => {
  expect((await resolve([], { OVL_HELP: "nonsense" })).values.help).toBe(false)
})

test("errors name the source of a wrong value", async () => {
  await expect(resolve([], { OVL_LABEL: "x" })).rejects.toThrow('OVL_LABEL: "x" has no value')
  await expect(resolve(["--label", "x"])).rejects.toThrow('--label: "x" has no value')
})
