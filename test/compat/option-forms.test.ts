/** Random lines of every command mean the same to this build as to the released parser, errors included. */
import { expect, test } from "bun:test"
import { asOvlError } from "../../src/base/errors.ts"
import { COMMANDS } from "../../src/cli/all-commands.ts"
import { type Command, invocationOf } from "../../src/cli/command.ts"
import { GLOBAL_OPTIONS } from "../../src/cli/global-options.ts"
import type { GivenOption, OptionTable } from "../../src/cli/option.ts"
import {
  countArguments,
  optionTablesOf,
  positionalsBeforeCommand,
  splitLine,
  takeGlobalOptions,
} from "../../src/cli/parse/split-line.ts"
import { seededRandom } from "../support/seed.ts"
import { isOption, releasedSplitLine, takeOption } from "./released-splitter.ts"

const LINES_PER_COMMAND = 40
const WORDS_MAX = 7

/** What `cac` would convert, drop or split, and what looks like the adapter's own references. */
const VALUES = [
  "web",
  "007",
  "1e3",
  "18446744073709551615",
  "true",
  "false",
  "no",
  "",
  "-",
  "-5",
  "-.5",
  "A=b",
  "#0",
  "#1",
]
const STRAY = [
  "--",
  "-c",
  "-Xmx1g",
  "---",
  "--=",
  "--?",
  "--no-",
  "--__proto__",
  "--constructor=x",
  "--name.x",
  "--no_color",
]

const random = seededRandom()

/** One word, or an option and its value. */
function drawWords(tables: readonly OptionTable[]): string[] {
  const options = tables.flatMap((table) => Object.entries(table))
  const [name] = random.pick(Object.entries(random.pick(tables.filter((table) => Object.keys(table).length > 0))))
  const letter = () => random.pick(options.flatMap(([, { short }]) => short ?? []))
  const value = random.pick(VALUES)
  const usual = [[value], [`--${name}`, value], [`--${name}=${value}`], [`-${letter()}`], [`-${letter()}`, value]]
  const rare = [
    [`--${name}`],
    [`--no-${name}`],
    [`--no-${name}=${value}`],
    [`-${name}`],
    [`-${letter()}${value}`],
    [`-${letter()}=${value}`],
    [`-${letter()}${letter()}`],
    ["--"],
    [random.pick(STRAY)],
  ]
  return random.pick(random.happens(0.7) ? usual : rare)
}

function drawLine(tables: readonly OptionTable[]): string[] {
  return Array.from({ length: random.whole(0, WORDS_MAX) }, () => drawWords(tables)).flat()
}

/** As text, so that the order of the options counts. */
async function outcomeOf(parse: () => unknown): Promise<string> {
  try {
    return JSON.stringify(await parse(), (_, value) => (value instanceof Map ? [...value] : value))
  } catch (thrown) {
    const { code, message, hint } = asOvlError(thrown)
    return `${code}: ${message}; ${hint}`
  }
}

test("the words after a command's name", async () => {
  for (const command of COMMANDS) {
    const tables = optionTablesOf(command)
    const call = invocationOf(command)
    const commandAt = positionalsBeforeCommand(command)
    for (let count = 0; count < LINES_PER_COMMAND; count++) {
      const words = drawLine(tables)
      expect(await outcomeOf(() => splitLine(words, tables, commandAt, call)), `${call} ${JSON.stringify(words)}`).toBe(
        await outcomeOf(() => releasedSplitLine(words, tables, commandAt, call)),
      )
    }
  }
})

function releasedGlobalOptions(words: readonly string[]): unknown {
  const into = new Map<string, GivenOption>()
  let at = 0
  while (at < words.length && words[at] !== "--" && isOption(words[at]!))
    at += 1 + takeOption({ into, tables: [GLOBAL_OPTIONS], call: "ovl" }, words[at]!, words[at + 1])
  return [into, words.slice(at)]
}

test("the options before a command's name", async () => {
  for (let count = 0; count < 10 * LINES_PER_COMMAND; count++) {
    const words = drawLine([GLOBAL_OPTIONS])
    const options = new Map<string, GivenOption>()
    const outcome = await outcomeOf(async () => [options, await takeGlobalOptions(options, words)])
    expect(outcome, JSON.stringify(words)).toBe(await outcomeOf(() => releasedGlobalOptions(words)))
  }
})

function positionalsOf(command: Command) {
  return Object.values(command.arguments).filter(({ takes }) => takes !== "command")
}

test("the number of arguments", async () => {
  for (const command of COMMANDS) {
    const wanted = positionalsOf(command)
    for (let count = 0; count <= wanted.length + 2; count++) {
      const isTooFew = wanted.slice(count).some(({ optional }) => !optional)
      const isTooMany = count > wanted.length && wanted.at(-1)?.takes !== "many"
      const expected = isTooFew ? "too few" : isTooMany ? "too many" : "right"
      expect(await countArguments(wanted, Array(count).fill("x")), `${invocationOf(command)}, ${count}`).toBe(expected)
    }
  }
})
