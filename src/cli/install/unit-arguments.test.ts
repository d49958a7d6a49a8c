import { expect, test } from "bun:test"
import type { Origin } from "../option.ts"
import { unitArguments } from "./unit-arguments.ts"

interface Given {
  line?: Record<string, unknown>
  variable?: Record<string, unknown>
  file?: Record<string, unknown>
  resumes?: boolean
  before?: string[]
}

function start(text: string, { line = {}, variable = {}, file = {}, resumes = false, before }: Given = {}): string {
  const sources: [Origin, Record<string, unknown>][] = [
    ["line", line],
    ["variable", variable],
    ["file", file],
  ]
  const origins: Record<string, Origin> = {}
  for (const [origin, values] of sources) for (const name of Object.keys(values)) origins[name] = origin
  const words = text.split(" ").filter(Boolean)
  const values = { ...file, ...variable, ...line }
  try {
    return unitArguments({ words, values, origins, cwd: "/root", resumes, before: before ?? null }).words.join(" ")
  } catch (error) {
    return (error as Error).message
  }
}

test("options from the line and the environment go into the unit, those from the file do not", () => {
  const options = {
    line: { advertise: "192.168.1.51", "data-dir": "data", "session-ttl-min": 90_000 },
    variable: { http: "off", "run-dir": "/run/o" },
    file: { bind: "0.0.0.0:9" },
  }
  expect(start("serve", options)).toBe(
    "serve --run-dir=/run/o --advertise=192.168.1.51 --data-dir=/root/data --http=off --session-ttl-min=90s",
  )
})

test("both listeners of the API go into the unit", () => {
  expect(start("serve", { line: { http: "127.0.0.1:8600" }, variable: { https: "0.0.0.0:8501" } })).toBe(
    "serve --http=127.0.0.1:8600 --https=0.0.0.0:8501",
  )
})

test("the users of the API go into the unit as one list", () => {
  expect(start("serve", { line: { "http-users": ["postgres", "998"] } })).toBe("serve --http-users=postgres,998")
})

test("only a first join has servers and a token file", () => {
  const token = { token: "ovl1.secret", "token-file": "t", server: true }
  const file = "--token-file=/etc/ovl/join-token"
  expect(start("join a,b", { line: token })).toBe(`join a,b --server ${file}`)
  expect(start("join a", { variable: { token: "ovl1.secret" } })).toBe(`join a ${file}`)
  expect(start("join a", { line: token, resumes: true })).toBe("join")
})

test("defaults: serve for a new node, join for one with data, else the earlier arguments", () => {
  expect(start("")).toBe("serve")
  expect(start("", { resumes: true })).toBe("join")
  expect(start("", { before: ["serve", "--name=a"] })).toBe("serve --name=a")
  expect(start("", { before: ["serve", "--name=a"], line: { http: "off" }, resumes: true })).toBe("join --http=off")
  expect(start("serve", { before: ["serve", "--name=a"] })).toBe("serve")
})

test("invalid arguments are refused", () => {
  expect(start("run")).toBe('install: "run" is neither serve nor join SERVER')
  expect(start("serve 192.168.1.51")).toBe('install: "serve" "192.168.1.51" is neither serve nor join SERVER')
  expect(start("join a b")).toBe('install: "join" "a" "b" is neither serve nor join SERVER')
  expect(start("serve", { line: { server: true } })).toBe("install serve: --server belongs to join")
  expect(start("join a", { line: { "kv-prefix": "x" } })).toBe("install join: --kv-prefix belongs to serve")
})

test("Docker's socket becomes an absolute path, unless it is off", () => {
  expect(start("serve", { line: { docker: "d.sock" } })).toBe("serve --docker=/root/d.sock")
  expect(start("serve", { line: { docker: "off" } })).toBe("serve --docker=off")
})
