import { expect, test } from "bun:test"
import { fileText, readClusterFile } from "./cluster-file.ts"
import { FileError } from "./file-error.ts"

const read = (text: string) => readClusterFile("f", text)

function mistakesOf(text: string): string[] {
  try {
    read(text)
    return []
  } catch (error) {
    if (!(error instanceof FileError)) throw error
    return error.mistakes.map(({ line, column, what, why }) => `${line}:${column} ${what}: ${why}`)
  }
}

test("anchors, merge keys, extension keys, emptied lists and a last separator are read", () => {
  const text = `---
x-closed: &closed { closed: true, mtu: 1400, rules: &rules [{ from: a, to: b }] }
x-small: &small { mtu: 1300, internal: true }
networks:
  red: { mtu: 1200, <<: *closed, labels: { version: 1.10 } }
  green: { <<: [*small, *closed] }
  blue:
    rules: *rules
    services:
---
`
  const rules = [{ from: "a", to: "b" }]
  expect(read(text).networks).toEqual({
    red: { closed: true, mtu: 1200, rules, labels: { version: "1.10" } },
    green: { closed: true, mtu: 1300, internal: true, rules },
    blue: { rules },
  })
})

test("a mapping that merges itself is refused", () => {
  expect(mistakesOf("networks: &a { <<: *a }")).toEqual(["1:20 networks: nested deeper than 16 levels"])
})

test.each([
  ["{ from: a, to: b, ports: 80 }", "networks.red.rules[0]: unknown key ports: did you mean port?"],
  ["{ from: a, to: b, port: [] }", "networks.red.rules[0].port: must have at least 1 entries"],
  ["{ from: a, to: b, port: }", "port: must be a single value or a list, not nothing"],
  ["{ from: a }", "networks.red.rules[0]: to is missing"],
  ["{ from: a, to: app=db }", 'networks.red.rules[0].to: selector "app=db": a label is written label:KEY=VALUE'],
  ["{ from: a, to: b, port: 0 }", 'networks.red.rules[0].port: port "0": ports are from 1 to 65535'],
])("the rule %s is a mistake", (rule, expected) => {
  expect(mistakesOf(`networks: { red: { rules: [${rule}] } }`)).toEqual([expect.stringContaining(expected)])
})

test("a network that allows spoofing cannot be closed", () => {
  expect(mistakesOf("networks:\n  red: { allow-spoof: true, closed: true }")).toEqual([
    "2:37 networks.red.closed: network red: `closed` and `allow-spoof` exclude each other",
  ])
})

test("a file at the limit is read, and one more network or rule is refused", () => {
  const fileOf = (networks: number, rules: number) => {
    const entries = Array.from({ length: networks }, (_, at) => [`n${at}`, {}])
    const first = { rules: Array.from({ length: rules }, () => ({ from: "a", to: "b" })) }
    return fileText({ networks: { ...Object.fromEntries(entries), n0: first } })
  }
  expect(Object.keys(read(fileOf(256, 1_024)).networks!)).toHaveLength(256)
  expect(() => read(fileOf(257, 0))).toThrow(
    "the limit of one apply is 256 networks with 1024 rules, routes, services and names",
  )
  expect(() => read(fileOf(1, 1_025))).toThrow("1025 rules, routes, services and names")
})

test("a lab file is named as one", () => {
  expect(mistakesOf("name: t\nworkloads: {a: }\nexpect: []")).toEqual([
    "2:1 : unknown key workloads: this is a lab file, for `ovl lab up`",
  ])
})

test("a variable in a label stays, with a warning", () => {
  const warnings: string[] = []
  const text = "networks: {red: {labels: {stage: $STAGE}}}"
  const file = readClusterFile("f", text, (all) => warnings.push(...all.map(({ message }) => message)))
  expect({ labels: file.networks!.red!.labels, warnings }).toEqual({
    labels: { stage: "$STAGE" },
    warnings: ["f:1: networks.red.labels.stage: the variable $STAGE is not expanded"],
  })
})

test.each([
  ['"2222:22"', "2222:22"],
  ['"no"', "no"],
  ['"oFF"', "oFF"],
  ['"1_000"', "1_000"],
  ['"1,000"', "1,000"],
  ['"2026-01-31"', "2026-01-31"],
  ['"<<"', "<<"],
  ['"="', "="],
  ['"::1"', "::1"],
  ['"/health?full"', "/health?full"],
  ['"a\\u009b\\u202e\\n"', "a\x9b\u202e\n"],
  ["8080:80", "8080:80"],
])("an export writes %s, which YAML 1.1 reads as a string too", (written, value) => {
  const labels = { [value]: value }
  const text = fileText({ networks: { red: { labels } } })
  expect(text).toContain(`  ${written}: ${written}\n`)
  expect(read(text).networks!.red!.labels).toEqual(labels)
})
