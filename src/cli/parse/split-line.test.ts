import { expect, test } from "bun:test"
import type { OptionTable } from "../option.ts"
import { splitLine } from "./split-line.ts"

const OPTIONS: OptionTable = {
  name: { kind: "text", value: "NAME", description: "" },
  detach: { kind: "flag", short: "d", description: "" },
  interactive: { kind: "flag", short: "i", description: "" },
  tty: { kind: "flag", short: "t", description: "" },
  env: { kind: "pair", short: "e", value: "K=V", description: "" },
}

/** The parsed line as text: options, arguments, then the command after `$`. */
async function split(words: string, positionalsBeforeCommand: number | null = null): Promise<string> {
  try {
    const line = await splitLine(words.split(" "), [OPTIONS], positionalsBeforeCommand, "ovl it")
    const options = [...line.options.values()].map(({ name, texts }) => `${name}=${texts.join("|")}`)
    const command = line.command === null ? [] : [`$ ${line.command.join(" ")}`]
    return [...options, ...line.positionals, ...command].join(" ; ")
  } catch (error) {
    return `error: ${(error as Error).message}`
  }
}

test("long options, with a space or an equals sign", async () => {
  expect(await split("--name a b")).toBe("name=a ; b")
  expect(await split("--name=a b")).toBe("name=a ; b")
  expect(await split("--name=a=b")).toBe("name=a=b")
  expect(await split("--name=")).toBe("name=")
  expect(await split("--name a --name=b")).toBe("name=a|b")
})

test("values stay text", async () => {
  expect(await split("--name 007")).toBe("name=007")
  expect(await split("--name 1e3")).toBe("name=1e3")
  expect(await split("--name -")).toBe("name=-")
  expect(await split("--name=-x")).toBe("name=-x")
})

test("short options, alone, combined and with values", async () => {
  expect(await split("-d x")).toBe("detach=true ; x")
  expect(await split("-it")).toBe("interactive=true ; tty=true")
  expect(await split("-i -t")).toBe("interactive=true ; tty=true")
  expect(await split("-e A=1 -eB=2 -e=C=3")).toBe("env=A=1|B=2|C=3")
  expect(await split("-ite A=1")).toBe("interactive=true ; tty=true ; env=A=1")
})

test("flags can be turned off", async () => {
  expect(await split("--no-detach")).toBe("detach=false")
  expect(await split("--detach=false")).toBe("detach=false")
  expect(await split("--no-name")).toBe("error: it: unknown option --no-name")
})

test("options may follow arguments, until -- ends them", async () => {
  expect(await split("a --name b c")).toBe("name=b ; a ; c")
  expect(await split("a -- --name b")).toBe("a ; --name ; b")
  expect(await split("- a")).toBe("- ; a")
})

test("the command to run is not parsed, with or without --", async () => {
  expect(await split("web ls -l --name x", 1)).toBe("web ; $ ls -l --name x")
  expect(await split("-it web -- ls -l", 1)).toBe("interactive=true ; tty=true ; web ; $ ls -l")
  expect(await split("web -i ls -t", 1)).toBe("interactive=true ; web ; $ ls -t")
  expect(await split("web ls -- -l", 1)).toBe("web ; $ ls -- -l")
  expect(await split("-d -- --weird", 0)).toBe("detach=true ; $ --weird")
  expect(await split("--name x ping -c1 h", 0)).toBe("name=x ; $ ping -c1 h")
  expect(await split("web --", 1)).toBe("web ; $ ")
})

test("a missing value is an error, even if another option follows", async () => {
  expect(await split("--name")).toBe("error: --name: the option requires a value (NAME)")
  expect(await split("--name --detach")).toBe("error: --name: the option requires a value (NAME)")
  expect(await split("-e")).toBe("error: -e: the option requires a value (K=V)")
  expect(await split("--name -- x")).toBe("error: --name: the option requires a value (NAME)")
})

test("unknown options", async () => {
  expect(await split("--nmae x")).toBe("error: it: unknown option --nmae")
  expect(await split("-x")).toBe("error: it: unknown option -x")
  expect(await split("-dx")).toBe("error: it: unknown option -x")
  expect(await split("--name.x=1")).toBe("error: it: unknown option --name.x")
  expect(await split("--__proto__=1")).toBe("error: it: unknown option --__proto__")
  expect(await split("--constructor x")).toBe("error: it: unknown option --constructor")
})

test.each([
  ["-detach", "did you mean --detach?"],
  ["-name=a", "did you mean --name?"],
  ["-Xmx1g", "put -- before"],
  ["-----BEGIN", "put -- before"],
])("%s is refused with the hint: %s", async (word, hint) => {
  await expect(splitLine([word], [OPTIONS], null, "ovl it")).rejects.toThrow(
    expect.objectContaining({ code: "unknown_option", hint: expect.stringContaining(hint) }),
  )
})
