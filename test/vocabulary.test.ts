/** The help and the descriptions of codes and events use each of these words for one thing. */
import { expect, test } from "bun:test"
import { CODE_SUBJECTS } from "../src/base/codes/codes.ts"
import { EVENT_MEANINGS } from "../src/base/event-types.ts"
import { COMMANDS } from "../src/cli/all-commands.ts"
import { invocationOf } from "../src/cli/command.ts"

/** `onlyWith` must match the text or its place. Without it, the word is not used at all. */
const WORDS: { word: RegExp; onlyWith?: RegExp; instead: string }[] = [
  { word: /\bmember(s|ship)?\b/i, onlyWith: /service|etcd/i, instead: "node, server, workload or attached host" },
  { word: /\brelay(s|ed)?\b/i, onlyWith: /\bpath|\bNAT\b|\bserver/, instead: "router, tap namespace or delay process" },
  { word: /\bcatalog\b/i, onlyWith: /Consul|\/v1\/catalog/, instead: "cluster state" },
  { word: /\bwires?\b/i, instead: "network without a subnet" },
  { word: /\bencrypted networks?\b/i, instead: "secure network" },
  { word: /\bplain\b(?! text)/i, instead: "unencrypted" },
]

interface Text {
  place: string
  text: string
}

function texts(): Text[] {
  const commands = COMMANDS.map((command) => ({
    place: invocationOf(command),
    all: [
      command.summary,
      command.details,
      ...(command.examples ?? []).map(({ what }) => what),
      ...[...Object.values(command.arguments), ...Object.values(command.options)].map(({ description }) => description),
    ],
  }))
  const rows = CODE_SUBJECTS.flatMap(({ codes }) => Object.entries(codes))
  const codes = rows.map(([place, { means, causes, remedy }]) => ({ place, all: [[means, causes, remedy].join(" ")] }))
  const events = Object.entries(EVENT_MEANINGS).map(([place, meaning]) => ({ place, all: [meaning] }))
  return [...commands, ...codes, ...events].flatMap(({ place, all }) => all.map((text = "") => ({ place, text })))
}

function misuses({ place, text }: Text): string[] {
  return WORDS.flatMap(({ word, onlyWith, instead }) => {
    const found = word.exec(text)?.[0]
    if (found === undefined || onlyWith?.test(`${place} ${text}`)) return []
    return `${place}: "${found}": say ${instead}`
  })
}

test("each word has one meaning", () => {
  expect(texts().flatMap(misuses)).toEqual([])
})

test("another meaning is found", () => {
  const wrong = [
    "stays a member",
    "the relay of a route",
    "this node's catalog",
    "a wire",
    "an encrypted network",
    "in plain",
  ]
  expect(wrong.filter((text) => misuses({ place: "ovl down", text }).length !== 1)).toEqual([])
})
