/** Lab files as editors, templates and the habits of other tools leave them. */
import { expect, test } from "bun:test"
import { mistakesOf } from "./fixture.ts"
import { labNameOf } from "./lab-name.ts"
import { readLabFile } from "./read.ts"

const STAGE = `\${STAGE}`
const workload = (line: string) => `name: t\nnetworks: {lan: }\nworkloads:\n  a:\n    network: lan\n    ${line}\n`

function warningsOf(text: string): string[] {
  const messages: string[] = []
  readLabFile("f", text, { warn: (all) => messages.push(...all.map(({ message }) => message)) })
  return messages
}

const JSON_LAB = `// A lab's first line: "quoted"
{ "$schema": "lab.schema.json", /* the
  name */ "name": "t", "networks": { "lan": {}, },
  "workloads": { "a": { "network": "lan", "command": ["curl",
    // "--verbose",
    "http://b/*", "*/", // the last
  ] } } }`

test("comments of JSON are skipped, and the same signs in a string stay", () => {
  expect(readLabFile("f", JSON_LAB).workloads[0]!.command).toEqual(["curl", "http://b/*", "*/"])
  expect(labNameOf(JSON_LAB)).toBe("t")
})

test("a mistake after a comment has its own position", () => {
  expect(mistakesOf(JSON_LAB.replace('"t",', '"t"'))).toEqual(["3:23 : invalid JSON: comma expected"])
  expect(mistakesOf(JSON_LAB.replace('"name"', '"nme"'))).toEqual(["3:11 : unknown key nme: did you mean name?"])
})

test("YAML in braces keeps values that look like comments", () => {
  const text = "{name: t, networks: {lan: }, workloads: {a: {network: lan, command: [ls, //srv/a, /*, /a/*/]}}}"
  expect(readLabFile("f", text).workloads[0]!.command).toEqual(["ls", "//srv/a", "/*", "/a/*/"])
  expect(warningsOf(text)).toEqual([])
})

test("quotes around a boolean or number, and their lack around a text, change nothing", () => {
  const lab = (name: string, keys: string) => readLabFile("f", `name: ${name}\nnetworks: {lan: {${keys}}}`)
  expect(lab("007", 'internal: "true", secure: "False", mtu: "1400"')).toEqual(
    lab('"007"', "internal: true, secure: false, mtu: 1400"),
  )
})

test.each([
  [`env: {A: "x-${STAGE}"}`, `env.A: the variable ${STAGE} is not expanded`],
  [`labels: {a: "\${STAGE:-secret}"}`, `labels.a: the variable ${STAGE} is not expanded`],
  ["env: {PATH: /opt/bin:$PATH}", "env.PATH: the variable $PATH is not expanded"],
  ["env: {A: app-$STAGE.lan}", "env.A: the variable $STAGE is not expanded"],
  ["command: [sh, run.sh, $STAGE]", "command[2]: the variable $STAGE is not expanded"],
  [`command: echo ${STAGE}`, "env: the variable STAGE of a command is not set"],
  ["command: [echo, $STAGE]", "command[1]: the variable $STAGE is not expanded"],
  ["exec: [[echo, $STAGE]]", "exec[0][1]: the variable $STAGE is not expanded"],
  ["command: [etcd, --peers, a,b]", "command[2]: the comma ends this argument"],
  ["command: [sleep, // -v,\n      9]", "command[1]: this comment is read as a value"],
])("%j gives a warning", (line, warning) => {
  expect(warningsOf(workload(line))).toEqual([`f:6: workloads.a.${warning}`])
})

test.each([
  `command: echo ${STAGE}\n    env: {STAGE: prod}`,
  `exec: ["STAGE=a; echo ${STAGE}"]`,
  `command: [nice, /bin/bash, -c, "echo ${STAGE}"]`,
  "command: [awk, '{ print $NF }']",
  "command: [sleep,9]",
  "env: {HASH: $2y$10$ABC}",
])("%s gives no warning", (line) => {
  expect(warningsOf(workload(line))).toEqual([])
})

test.each([
  [workload(`ip: ${STAGE}`), "is not expanded"],
  [workload(`router: ${STAGE}`), "is not expanded"],
  [workload(`env: {A: ${STAGE}}`), "is not expanded"],
  [workload("hostname: *.x.org"), "needs quotes"],
  [workload('command: [grep, "\\d"]'), "needs single quotes"],
  ["name: t\nnetworks: {lan: {rules: [{from: *, to: b}]}}", "everything is any"],
  [workload("command: {{ program }}"), "the file is a template"],
  [workload("// a remark\n    router: true"), "a comment begins with #"],
  ["name: t\nmgmt: {}\ntopology: {nodes: {a: {kind: linux}}}", "a file of containerlab"],
  ["services: {web: {build: .}}\nvolumes: {data: }", "a file of Docker Compose"],
  ["apiVersion: v1\nkind: Pod", "a manifest of Kubernetes"],
])("%j gets one message, with its cause", (text, cause) => {
  expect(mistakesOf(text)).toEqual([expect.stringContaining(cause)])
})
