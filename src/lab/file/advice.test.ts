/** Follows the advice of each kind of error in a file, as a user would, and expects the file that was meant. */
import { describe, expect, test } from "bun:test"
import { FileError } from "../../model/file/file-error.ts"
import type { FileMistake } from "../../model/file/yaml-source.ts"
import { mistakesOf } from "./fixture.ts"
import { readLabFile } from "./read.ts"

/** Each function puts a piece of text at one place of a valid file. */
const top = (piece: string) => `name: t\nnetworks: {lan: }\n${piece}\n`
const network = (piece: string) => `name: t\nnetworks:\n  lan: {${piece}}\nworkloads: {a: {network: lan}}\n`
const rule = (piece: string) => network(`rules: [{from: a, ${piece}}]`)
const service = (piece: string) => network(`services: {web: {port: 80, ${piece}}}`)
const bare = (piece: string) =>
  `name: t\nnetworks: {lan: {subnet: 10.1.0.0/24}, wan: }\nworkloads:\n  a:\n    ${piece}\n`
const workload = (piece: string) => bare(`network: lan\n    ${piece}`)
const braces = (piece: string) => bare(`{network: lan, ${piece}}`)
const below = (key: string) => (piece: string) => workload(`${key}:\n      ${piece}`)
const execEntry = (piece: string) => below("exec")(`- ${piece}`)
type Place = (piece: string) => string

function firstMistake(text: string): FileMistake {
  try {
    readLabFile("f", text)
  } catch (error) {
    if (error instanceof FileError) return error.mistakes[0]!
    throw error
  }
  throw new Error(`the file has no mistake:\n${text}`)
}

/** Returns the file after the advice for its first mistake, which is in `piece`, was followed. */
function followAdvice(place: Place, piece: string): string {
  const { why, line, column, length } = firstMistake(place(piece))
  const whole = /(?:write|example:) `(.*?)`(?: instead|;|$)/.exec(why)?.[1]
  if (whole !== undefined) return place(whole.replace("` and `", ", "))
  if (why.includes("leave it out")) return place("")
  const word = /(?:did you mean|: use|such as|write it as|write(?= \d)) `?([^\s`?,]+)/.exec(why)?.[1]
  if (word === undefined) throw new Error(`no advice to follow: ${why}`)
  const lines = place(piece).split("\n")
  const wrong = lines[line - 1]!
  return lines.with(line - 1, wrong.slice(0, column - 1) + word + wrong.slice(column - 1 + length)).join("\n")
}

describe("advice leads to what was meant", () => {
  test.each<[string, string, Place]>([
    ["ports: 8080:80", "ports: [8080:80]", workload],
    ["ports: 81:80, 82:443", "ports: [81:80, 82:443]", workload],
    ["env:\n      A=1\n      B=2 3", "env: {A: 1, B: 2 3}", workload],
    ["env:\n      - A: 1.10", "env: {A: '1.10'}", workload],
    ["labels: a=1,b=2", "labels: {a: 1, b: 2}", workload],
    ["labels: [a, b=2]", "labels: {a: '', b: 2}", workload],
    ["sysctls: net.ipv4.ip_forward = 1", "sysctls: {net.ipv4.ip_forward: 1}", workload],
    ["route: default via 10.1.0.9", "routes: [default via 10.1.0.9]", workload],
    ["A: x: y  # a remark", 'A: "x: y"', below("env")],
    ["external: true", "", network],
    ["nodes: [g, h]", "nodes: {g: , h: }", top],
    ["publish: 81:80", "ports: [81:80]", workload],
    ["ip: [10.1.0.7]", "ip: 10.1.0.7", workload],
    ["ip:10.1.0.7", "ip: 10.1.0.7", workload],
    ["ip = 10.1.0.7", "ip: 10.1.0.7", workload],
    ["ip:10.1.0.7", "ip: 10.1.0.7", braces],
    ["ip: 10.1.0.7/16", "ip: 10.1.0.7", workload],
    ["address: 10.1.0.7", "ip: 10.1.0.7", workload],
    ["hostnam: x", "hostname: x", workload],
    ["router: yes", "router: true", workload],
    ["router: no", "", workload],
    ["kind: linux", "", workload],
    ["role: router", "router: true", workload],
    ["links: [b]", "", workload],
    ["container_name: a", "", workload],
    ["gateway: 10.1.0.9", "routes: [default via 10.1.0.9]", workload],
    ["routes: 10.2.0.0/24 via 10.1.0.9", "routes: [10.2.0.0/24 via 10.1.0.9]", workload],
    ["environment: ['A=*', 'B=x: y', C=, 'D=1,2']", "env: {A: '*', B: 'x: y', C: '', D: '1,2'}", workload],
    ["env: A=1.10", "env: {A: '1.10'}", workload],
    ["sysctls: [net.ipv4.ip_forward=1]", "sysctls: {net.ipv4.ip_forward: 1}", workload],
    ["- web", "web: ''", below("labels")],
    ["A:", "A: ''", below("env")],
    ["A: x: y", 'A: "x: y"', below("env")],
    ["command: echo it's: b", `command: "echo it's: b"`, workload],
    ["command: [ -f x ] && b", 'command: "[ -f x ] && b"', workload],
    ['command: "grep \\d"', "command: grep \\d", workload],
    ["command: echo a,b c,d", 'command: "echo a,b c,d"', braces],
    ["echo a: b", '"echo a: b"', execEntry],
    ["network: [lan, wan]", "networks: [lan, wan]", bare],
    ["networks: wan", "network: wan", bare],
    ["network: lann", "network: lan", bare],
    ["subnet: 10.1.0.5/24", "subnet: 10.1.0.0/24", network],
    ["subnet: 10.1.0.0/24, fd00::/64", "subnet: [10.1.0.0/24, fd00::/64]", network],
    ["encrypted: true", "secure: true", network],
    ["internal: off", "internal: false", network],
    ["rules: {from: a, to: b}", "rules: [{from: a, to: b}]", network],
    ["port: 80,443", "port: [80, 443]", (piece) => rule(`to: b, ${piece}`)],
    ["to: 'dns:https://x.org/'", "to: dns:x.org, port: 443", rule],
    ["to: '*.x.org'", "to: 'dns:*.x.org'", rule],
    ["affinity: clint", "affinity: client", service],
    ["version: 3", "", top],
    ["hosts: {h: }", "nodes: {h: }", top],
    ["- h", "h: {}", (piece) => top(`nodes:\n  ${piece}`)],
    ["expect: n1 reaches outside", "expect: [n1 reaches outside]", top],
  ])("%s", (piece, meant, place) => {
    expect(readLabFile("f", followAdvice(place, piece))).toEqual(readLabFile("f", place(meant)))
  })
})

describe("the example of a message is valid in its place", () => {
  test.each<[string, Place]>([
    ["ports: [80]", workload],
    ["port: 80", workload],
    ["ports: [{published: 80, target: 80}]", workload],
    ["routes: [{to: default}]", workload],
    ["env: [a: b, c: d]", workload],
    ["files: [a:b]", workload],
    ["files: {a: b}", workload],
    ["mac: 02:42", workload],
    ["loopback: 127.0.0.2", workload],
    ["image: a b", workload],
    ["stop-timeout: soon", workload],
    ["subnet: 10.1.0.0", network],
    ["mtu: 1500", network],
    ["mtu: 65535", network],
    ["services: [web]", network],
    ["rules: [a]", network],
    ["routes: [default via a]", network],
    ["to: b, port: tcp/80", rule],
    ["workloads: [a]", top],
    ["underlay: {rate: 10}", top],
    ["underlay: {links: [{between: [n1, outside], delay: 20}]}", top],
    ["underlay: {links: [{between: [n1, outside], loss: 1}]}", top],
  ])("%s", (piece, place) => {
    expect(mistakesOf(followAdvice(place, piece))).toEqual([])
  })
})

describe("a key that a message asks for mends the file", () => {
  test.each<[string, Place]>([
    ["node", (piece) => top(`nodes: {n1: , n2: }\nworkloads: {a: {network: lan, ${piece}}}`)],
    ["name", (piece) => `networks: {lan: }\n${piece}`],
    ["gateway", (piece) => network(`subnet: 10.1.0.0/24, ${piece}`).replace("lan}}", "lan, ip: 10.1.0.1}}")],
    ["gateway of a /30", (piece) => network(`subnet: 10.1.0.0/30, ${piece}`).replace("{a:", "{b: {network: lan}, a:")],
  ])("%s", (_, place) => {
    const added = /`(.*)`$/.exec(firstMistake(place("")).why)![1]!
    expect(mistakesOf(place(added))).toEqual([])
  })
})

test.each(["mtu: 1500", "mtu: 9000, secure: true"])("%s fits the underlay.mtu that the message names", (piece) => {
  const mtu = /set underlay\.mtu to (\d+)/.exec(firstMistake(network(piece)).why)![1]
  expect(mistakesOf(`${network(piece)}underlay: {mtu: ${mtu}}`)).toEqual([])
})

test("the message about an MTU names a node whose own cable is too narrow", () => {
  const { why } = firstMistake(`${network("mtu: 1500")}nodes: {n1: {mtu: 1400}}`)
  expect(why).toEndWith("set nodes.n1.mtu to 1550, or write `mtu: 1350`")
})
