import { expect, test } from "bun:test"
import { parseDestination, sshCommand } from "./destination.ts"

const commandFor = (text: string) => sshCommand(parseDestination(text)).join(" ")

test.each([
  ["web_1", "-- web_1 sh"],
  ["ann@corp.example@web", "-- ann@corp.example@web sh"],
  ["ssh://root@web:2222", "-p 2222 -- root@web sh"],
  ["root@fd00::2:22", "-- root@fd00::2:22 sh"],
  ["[fe80::2%eth0]:22", "-p 22 -- fe80::2%eth0 sh"],
])("%s is reached by ssh %s", (text, words) => {
  expect(commandFor(text).replace(/-o \S+ /g, "")).toBe(`ssh ${words}`)
})

test.each([
  "",
  "-V",
  "-l@web",
  "ann@-V",
  "@web",
  "ann@",
  "a b",
  "a;b",
  "$(id)",
  "`id`@web",
  "a\n",
  "a,b",
  "a:0",
  "a:b",
])("%j is refused", (text) => expect(() => parseDestination(text)).toThrow("has an invalid"))

test("the checking of host keys is left to the user's configuration", () => {
  expect(commandFor("web")).not.toMatch(/HostKey|KnownHosts|-F/)
})
