import { expect, test } from "bun:test"
import { durationText } from "../../base/duration.ts"
import { OvlError } from "../../base/errors.ts"
import type { Option } from "../option.ts"
import { checkDaemonOptions, DAEMON_OPTIONS, type DaemonValues, JOIN_OPTIONS } from "../daemon/options.ts"
import { GLOBAL_OPTIONS } from "../global-options.ts"
import { addressAndPort, convert } from "./convert.ts"

function value(option: Partial<Option> & { kind: Option["kind"] }, ...texts: string[]): unknown {
  const whole = { value: "X", description: "", ...option } as Option
  try {
    return convert(whole, { given: "--it", texts }, { HOME: "/root", A: "1" })
  } catch (error) {
    expect(error).toBeInstanceOf(OvlError)
    expect((error as OvlError).exitStatus).toBe(2)
    return (error as OvlError).message
  }
}

test("text is never converted to a number", () => {
  expect(value({ kind: "text" }, "007")).toBe("007")
  expect(value({ kind: "text" }, "10")).toBe("10")
  expect(value({ kind: "text" }, "-")).toBe("-")
  expect(value({ kind: "text" }, "first", "last")).toBe("last")
  expect(value({ kind: "text" }, "")).toBe("--it: it is empty")
})

test("items of a list may have blanks around them", () => {
  expect(value({ kind: "list" }, "red, green ,blue")).toEqual(["red", "green", "blue"])
})

test("whole numbers and their limits", () => {
  expect(value({ kind: "integer" }, "256")).toBe(256)
  for (const wrong of ["x", "1.5", "-1", "0x10", "1e3", " 1", "9999999999999999"])
    expect(value({ kind: "integer" }, wrong)).toBe(`--it: "${wrong}" is not a whole number`)
  expect(value({ kind: "integer", min: 1 }, "0")).toBe("--it: it must be at least 1")
  expect(value({ kind: "integer", max: 9 }, "10")).toBe("--it: it must be at most 9")
})

test("durations become milliseconds and require a unit", () => {
  expect(value({ kind: "duration" }, "24h")).toBe(86_400_000)
  expect(value({ kind: "duration" }, "1h30m")).toBe(5_400_000)
  expect(value({ kind: "duration" }, "1.5h")).toBe(5_400_000)
  expect(value({ kind: "duration" }, "250ms")).toBe(250)
  expect(value({ kind: "duration" }, "2w")).toBe(1_209_600_000)
  for (const wrong of ["24", "h", "1 h", "-1h", "1h30", "1y"])
    expect(value({ kind: "duration" }, wrong)).toBe(`--it: "${wrong}" is not a duration`)
  expect(value({ kind: "duration", max: 3_600_000 }, "2h")).toBe("--it: it must be at most 1h")
})

test("durations in help", () => {
  expect([86_400_000, 10_000, 5_400_000, 250, 604_800_000].map(durationText)).toEqual([
    "24h",
    "10s",
    "90m",
    "250ms",
    "7d",
  ])
})

test("flags from variables and files", () => {
  for (const yes of ["true", "1", "yes", "ON"]) expect(value({ kind: "flag" }, yes)).toBe(true)
  for (const no of ["false", "0", "no", "Off"]) expect(value({ kind: "flag" }, no)).toBe(false)
  expect(value({ kind: "flag" }, "maybe")).toBe('--it: "maybe" is neither true nor false')
})

test("lists are split at commas", () => {
  expect(value({ kind: "list" }, "red,green", "blue")).toEqual(["red", "green", "blue"])
  expect(value({ kind: "list" }, "red,")).toBe('--it: "red," has an empty item')
})

test("pairs require a key and a value, unless the value is inherited", () => {
  expect(value({ kind: "pair" }, "k=v", "e=", "a=b=c,d")).toEqual(["k=v", "e=", "a=b=c,d"])
  expect(value({ kind: "pair" }, "k")).toBe('--it: "k" has no value')
  expect(value({ kind: "pair" }, "=v")).toBe('--it: "=v" has no key')
  expect(value({ kind: "pair", inherit: true }, "HOME", "NOT_SET", "A=2")).toEqual(["HOME=/root", "A=2"])
})

test("choices", () => {
  expect(value({ kind: "text", choices: ["client", "server"] }, "server")).toBe("server")
  expect(value({ kind: "text", choices: ["client", "server"] }, "sever")).toBe(
    '--it: "sever" is not one of client, server',
  )
})

test("addresses with a port", () => {
  expect(addressAndPort("--http", "127.0.0.1:8500", 1)).toEqual({ address: "127.0.0.1", port: 8500 })
  expect(addressAndPort("--http", "[::1]:0", 0)).toEqual({ address: "::1", port: 0 })
  for (const wrong of ["8500", "127.0.0.1", "127.0.0.1:", "1.2.3.4:65536", "::1:8500", "1.2.3.4:http"])
    expect(() => addressAndPort("--http", wrong, 0)).toThrow(`--http: "${wrong}" is not ADDR:PORT`)
  expect(() => addressAndPort("--bind", "0.0.0.0:0", 1)).toThrow('--bind: "0.0.0.0:0" is not ADDR:PORT')
  expect(() =>
    checkDaemonOptions({ origins: {}, sources: {} }, {
      http: "off",
      https: "off",
      dns: "off",
      bind: "8300",
    } as DaemonValues),
  ).toThrow(expect.objectContaining({ hint: "write it as 0.0.0.0:8300 or [::]:8300" }))
})

test("options that take off also take the other words for true and false", () => {
  for (const option of [DAEMON_OPTIONS.docker, DAEMON_OPTIONS.http]) {
    for (const word of ["false", "no", "OFF", "0"]) expect(value(option, word)).toBe("off")
    for (const word of ["true", "on"]) expect(value(option, word)).toBe(option.default)
  }
})

function withWarnings(option: Option, text: string): unknown[] {
  const warnings: string[] = []
  return [convert(option, { given: "--it", texts: [text] }, {}, (message) => warnings.push(message)), ...warnings]
}

test("a switch, a variable and a user's home are relative paths, with a warning", () => {
  const { socket, "run-dir": runDir } = GLOBAL_OPTIONS
  for (const option of [socket, runDir, DAEMON_OPTIONS["data-dir"], JOIN_OPTIONS["token-file"]]) {
    for (const path of ["$HOME/ovl", "~admin/ovl", "~", "off", "True"])
      expect(withWarnings(option, path)).toEqual([path, expect.stringContaining(`; it is read as ./${path}`)])
    for (const path of ["./off", "1", "/srv/$x"]) expect(withWarnings(option, path)).toEqual([path])
  }
})

test("backups are not written to such a path", () => {
  expect(value(DAEMON_OPTIONS["backup-dir"], "off")).toBe('--it: a path is expected, not "off"')
  expect(value(DAEMON_OPTIONS["backup-dir"], "~/b")).toEndWith("which only shells replace")
})

test("the audit log can be off, and has no default to switch on", () => {
  const option = DAEMON_OPTIONS["audit-log"]
  for (const word of ["off", "false", "No"]) expect(withWarnings(option, word)).toEqual(["off"])
  expect(withWarnings(option, "on")).toEqual(["on", '--it: a path is expected, not "on"; it is read as ./on'])
})

test("a byte that is not UTF-8 is replaced with a warning, except in a key", () => {
  expect(withWarnings({ kind: "pair", value: "K=V", description: "" }, "site=B\udcfcro")).toEqual([
    ["site=B\ufffdro"],
    "--it: the byte 0xfc is not UTF-8; it is read as U+FFFD",
  ])
  expect(withWarnings({ kind: "text", value: "KEY", description: "", format: "key" }, "\udcfc")).toEqual(["\udcfc"])
})

test("a final line end is dropped, except from a workload's variables", () => {
  expect(value(DAEMON_OPTIONS["data-dir"], "/srv/ovl\r")).toBe("/srv/ovl")
  expect(value({ kind: "text" }, "token\n")).toBe("token")
  expect(value({ kind: "text" }, "\n")).toBe("\n")
  expect(value({ kind: "integer" }, "1400\r\n")).toBe(1400)
  expect(value({ kind: "pair", inherit: true }, "A=1\n")).toEqual(["A=1\n"])
})
