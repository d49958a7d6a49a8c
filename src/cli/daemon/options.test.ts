/** Every option of the daemon can be set on the command line, in the environment and in the configuration file. */
import { COMMANDS } from "../all-commands.ts"
import { expect, test } from "bun:test"
import { configKeyOf, type Option, variableOf } from "../option.ts"
import { parseConfiguration } from "../parse/parse-config.ts"
import { join } from "../commands/host/join.ts"
import { serve } from "../commands/host/serve.ts"
import { GLOBAL_OPTIONS } from "../global-options.ts"
import { resolveOptions } from "../parse/resolve-options.ts"
import { configKeys } from "../parse/config-file.ts"
import { splitLine, optionTablesOf } from "../parse/split-line.ts"
import { parsePublicAddress } from "./options.ts"

/** Returns three valid values other than the default: for the configuration file, the variable and the command line. */
function sample(option: Option): [string, string, string] {
  if (option.kind === "flag") return ["true", "true", "true"]
  if (option.kind === "integer") return ["11", "12", "13"]
  if (option.kind === "duration") return ["20s", "30s", "40s"]
  const choices = option.kind === "text" ? option.choices : undefined
  const other = choices?.find((each) => each !== (option.kind === "text" ? option.default : undefined))
  return other === undefined ? ["one", "two", "three"] : [other, other, other]
}

const value = (option: Option, text: string) => {
  if (option.kind === "flag") return true
  if (option.kind === "integer") return Number(text)
  if (option.kind === "list") return [text]
  return option.kind === "duration" ? Number.parseInt(text, 10) * 1_000 : text
}

/**
 * The options under test. Left out are options without a configuration key, `--config`, which cannot be set in the
 * file, and `--socket`, which the daemon does not accept.
 */
const options = [serve, join].flatMap((command) =>
  Object.entries({ ...GLOBAL_OPTIONS, ...command.options } as Record<string, Option>)
    .filter(
      ([name, option]) => !option.commandLineOnly && option.config !== "" && name !== "config" && name !== "socket",
    )
    .map(([name, option]) => [command.path[0]!, name, option, command] as const),
)

test.each(options)("%s --%s", async (_, name, option, command) => {
  const [inFile, inVariable, onLine] = sample(option)
  const isGlobal = name in GLOBAL_OPTIONS
  const key = configKeyOf(isGlobal ? null : command, name, option)!
  const yaml = key.split(".").reduceRight((inner, part, at) => `${"  ".repeat(at)}${part}:${inner}`, ` ${inFile}`)
  const configuration = await parseConfiguration(
    "c.yaml",
    yaml.replaceAll(/:( *)(?=[a-z-]+:)/g, ":\n$1"),
    configKeys(COMMANDS),
  )
  const env = { [variableOf(name, option)]: inVariable }
  const words = option.kind === "flag" ? [`--${name}`] : [`--${name}`, onLine]
  const line = (await splitLine(words, optionTablesOf(command), null, "ovl")).options
  const found = (...given: [typeof line, typeof env | Record<string, never>, typeof configuration]) => {
    const { values, origins } = resolveOptions({ [name]: option }, isGlobal ? null : command, ...given)
    return [values[name], origins[name]]
  }
  expect(found(line, env, configuration)).toEqual([value(option, onLine), "line"])
  expect(found(new Map(), env, configuration)).toEqual([value(option, inVariable), "variable"])
  expect(found(new Map(), {}, configuration)).toEqual([value(option, inFile), "file"])
  expect(found(new Map(), {}, new Map())[1]).toBe("default")
})

test("serve and join share the configuration keys of shared options", () => {
  const keysOf = (command: typeof serve) =>
    Object.entries(command.options).map(([name, option]) => `${name} ${configKeyOf(command, name, option)}`)
  const shared = keysOf(serve).filter((each) => each.split(" ")[0]! in join.options)
  expect(shared.filter((each) => !keysOf(join).includes(each))).toEqual([])
  expect(shared.length).toBeGreaterThan(8)
})

test("--public-address takes what 0.2.0 took, IPv6, a name, and a forwarded port", () => {
  const parse = (text: string) => Object.values(parsePublicAddress("--public-address", text)).filter(Boolean)
  expect(["169.254.10.2", "2001:db8::1", "[2001:db8::1]:443", "home.example.org:9300"].map(parse)).toEqual([
    ["169.254.10.2"],
    ["2001:db8::1"],
    ["2001:db8::1", 443],
    ["home.example.org", 9_300],
  ])
  for (const text of ["127.0.0.1:9300", "203.0.113.1:0", "fe80::1", "localhost", "203.0.113"])
    expect(() => parse(text)).toThrow("that other hosts can reach")
})
