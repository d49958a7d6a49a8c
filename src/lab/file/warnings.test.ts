/** Tests the warnings about a lab file, and the mistakes that depend on what this machine has. */
import { afterAll, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { homedir, tmpdir } from "node:os"
import { join } from "node:path"
import { thisMachine } from "../workload/this-machine.ts"
import { readLabFile } from "./read.ts"

const folder = mkdtempSync(join(tmpdir(), "lab-"))
writeFileSync(join(folder, "r1.conf"), "one")
writeFileSync(join(folder, "run.sh"), "#!/bin/sh\n", { mode: 0o755 })
for (const name of ["site", "broken", "special"]) mkdirSync(join(folder, name))
writeFileSync(join(folder, "site/index.html"), "")
symlinkSync("moved", join(folder, "broken/link"))
Bun.spawnSync(["mkfifo", join(folder, "special/pipe")])
afterAll(() => rmSync(folder, { recursive: true }))

function read(text: string) {
  const warnings: string[] = []
  const { workloads } = readLabFile("f", text, {
    machine: thisMachine(folder, false),
    warn: (all) => warnings.push(...all.map(({ code, message }) => `${message.split(" ")[0]} ${code}`)),
  })
  return { workloads, warnings }
}

const withKeys = (keys: string) => `name: lab\nnetworks: { lan: }\nworkloads:\n  a: { network: lan, ${keys} }\n`

test("a file gets the warnings of the commands, each with its line", () => {
  const { warnings } = read(`name: lab
networks:
  lan:
    subnet: 192.168.1.0/24
    rules: [{ from: pc, to: wbe }]
    routes: [{ to: 10.8.0.0/24, via: nobody, from: none }, { to: 10.9.0.0/24, via: pc }, { to: 10.7.0.0/24, node: n1 }]
  dmz:
    subnet: 10.2.0.0/24
    router: 10.2.0.254
    allow-spoof: true
    services: { web: { port: 80, publish: 8080:80 } }
  vault:
    closed: true
    rules: [{ from: "label:tier=app", to: db, port: 5432 }]
    services: { db: { port: 80 } }
workloads:
  pc: { network: lan, routes: [default via 192.168.1.9] }
  web: { network: dmz, exec: [wc r1.conf] }
  db: { network: vault, labels: { tier: app } }
`)
  expect(warnings).toEqual([
    "f:3: subnet_of_hosts",
    "f:5: rule_selects_nothing",
    "f:5: network_open",
    "f:6: route_down",
    "f:6: route_selects_nothing",
    "f:7: spoof_without_multicast",
    "f:11: service_member_unreachable",
    "f:15: service_cut_off",
    "f:17: route_not_forwarded",
    "f:18: lab_file_beside",
  ])
})

test("the hint for a mistyped selector suggests a name, and no command", () => {
  const text = "name: lab\nnetworks: { lan: { rules: [{ from: web, to: wbe }] } }\nworkloads: { web: { network: lan } }"
  const hints: string[] = []
  readLabFile("f", text, { machine: thisMachine(folder, false), warn: (all) => hints.push(all[0]!.hint) })
  expect(hints).toEqual(["did you mean web?"])
})

test.each([
  ["sysctls: { net.ipv4.ip_foward: 1 }", "no such key in a workload: did you mean net.ipv4.ip_forward?"],
  ["sysctls: { net.ipv4.conf.eth0.rp_fliter: 1 }", "did you mean net.ipv4.conf.eth0.rp_filter?"],
  ["command: [no-such-daemon, -f]", "this machine has no program no-such-daemon"],
  ["command: exec no-such-daemon -f, exec: [date]", "this machine has no program no-such-daemon"],
  ["command: [./r1.conf]", "add `files: [./r1.conf:/r1.conf]`"],
  ["files: r2.conf:/etc/a.conf", "did you mean r1.conf?"],
  ["files: r1.conf:/var", "/var is a directory on this machine"],
  ["files: r1.conf:/etc/passwd/a", "/etc/passwd is a file on this machine"],
  ["command: echo 'a; b'; ip link set lo up && exec no-such-daemon", "this machine has no program no-such-daemon"],
  ["command: set -e; no-such-daemon; sleep 9", "this machine has no program no-such-daemon"],
  ["command: no-such-daemon start; sleep 9, router: true", "this machine has no program no-such-daemon"],
  ['exec: "date 2>&1 | no-such-tool # a; b"', "this machine has no program no-such-tool"],
  ["command: [date -u]", "write [date, -u], or leave out the brackets"],
  ["command: run.sh", "add `files: [run.sh:/usr/local/bin/run.sh]`"],
  ["command: cat r1.conf", "add `files: [r1.conf:/r1.conf]`"],
  ["exec: [date, date < r1.conf]", "add `files: [r1.conf:/r1.conf]`"],
  ["command: /start, files: r1.conf:/start", `chmod +x ${folder}/r1.conf`],
  ["files: broken/link:/a", "broken/link is a link to moved, which does not exist"],
  ["files: broken:/a", "broken/link is a link to moved, which does not exist"],
  ["files: special/pipe:/a", "special/pipe: it is neither a file nor a directory"],
  ["files: special:/a", "special: pipe is neither a file nor a directory"],
  ["files: ~/no-such-source:/a", `no file ${homedir()}/no-such-source`],
  ["files: [r1.conf:/a/b, r1.conf:/a]", `${folder}/r1.conf is a file`],
  ["files: [site:/a, site:/a/index.html]", "site/index.html is a file"],
  ["files: [site:/a, site:/a/index.html], image: box", "site/index.html is a file"],
  ["files: /usr", "/usr cannot be replaced"],
  ["files: /var/run", "/var/run cannot be replaced"],
])("this machine refuses %s", (keys, expected) => {
  expect(() => read(withKeys(keys))).toThrow(expected)
})

test.each([
  "command: no-such-daemon || sleep 1",
  "command: cd /tmp",
  "command: A=1 date",
  "command: [made], exec: [ln -s /bin/date /usr/local/bin/made]",
  "command: [/opt/own/run], files: [run.sh:/opt/own/run]",
  "command: echo 'a; no-such-daemon'",
  "command: which no-such-daemon && no-such-daemon",
  "command: if test -e /a; then no-such-daemon; fi",
  "command: 'f() { date; }; f'",
  "command: PATH=/opt; no-such-daemon",
  "command: cd /tmp; ./no-such-daemon",
  "command: run.sh, files: run.sh:/usr/local/bin/",
  "command: sleep 5; /tmp/made-by-another",
  "files: [/var, r1.conf:/var/lib]",
  "exec: [cat r1.conf], files: [r1.conf:/r1.conf]",
])("what may work is accepted: %s", (keys) => {
  expect(read(withKeys(keys)).warnings).toEqual([])
})

test.each([
  "command: no-such-daemon; sleep 9",
  "exec: no-such-daemon &",
  "command: no-such-daemon, exec: [sh -c date]",
])("a missing program is a warning where the lab may run: %s", (keys) => {
  expect(read(withKeys(keys)).warnings).toEqual(["f:4: lab_program_missing"])
})

test("a file is copied into a path that ends with a slash", () => {
  const [{ files = [] } = {}] = read(withKeys("files: [r1.conf:/etc/none/, site:/www/]")).workloads
  expect(files.map(({ target }) => target)).toEqual(["/etc/none/r1.conf", "/www"])
})

test("a changed source changes the workload", () => {
  const file = withKeys("files: r1.conf:/etc/a.conf")
  const before = read(file).workloads
  expect(read(file).workloads).toEqual(before)
  writeFileSync(join(folder, "r1.conf"), "two")
  expect(read(file).workloads).not.toEqual(before)
})
