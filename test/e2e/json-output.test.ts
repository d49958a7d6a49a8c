/** `--json` of the commands that src/cli/forms/forms.test.ts cannot run against a fake daemon. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { COMMANDS } from "../../src/cli/all-commands.ts"
import { nameOf } from "../../src/cli/command.ts"
import { needsRealHost } from "../../src/cli/testing.ts"
import { done, LabCommands } from "../netns/lab-commands.ts"
import { TestHost } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"

const FILE = "/var/lib/lab.yaml"
const SEALED = "/var/lib/backup --passphrase-file /var/lib/passphrase"

/** In the order in which they run. With a node, the line runs there. */
const LINES: [command: string, words: string, node?: string][] = [
  ["lab validate", FILE],
  ["lab up", `${FILE} --dry-run`],
  ["lab up", FILE],
  ["lab up", "json"],
  ["lab ls", FILE],
  ["lab verify", FILE],
  ["lab link set", "a b --delay 1ms"],
  ["lab link down", "a b"],
  ["lab link up", "a b"],
  ["lab partition", "a b"],
  ["lab heal", "json"],
  ["lab pause", "b"],
  ["lab unpause", "b"],
  ["lab kill", "b"],
  ["lab start", "b"],
  ["lab power off", "outside"],
  ["lab power on", "outside"],
  ["ui", "--no-open", "n1"],
  ["wait", "--for leader", "n1"],
  ["doctor", "", "n1"],
  ["snapshot save", "/var/lib/snapshot", "n1"],
  ["snapshot inspect", "/var/lib/snapshot", "n1"],
  ["snapshot restore", "/var/lib/snapshot", "n1"],
  ["backup save", SEALED, "n1"],
  ["backup inspect", SEALED, "n1"],
  ["backup accept-loss", "", "n1"],
  ["leave", "", "n2"],
  ["lab down", FILE],
  ...["serve --dry-run", "serve", "cni", "podman"].map((words): [string, string] => [
    "install",
    `${words} --root /var/lib/image`,
  ]),
  ["uninstall", "cni --root /var/lib/image"],
  ["uninstall", "--root /var/lib/image"],
]

test("each of them has a line", () => {
  const wanted = COMMANDS.filter((command) => !command.isStream && needsRealHost(command)).map(nameOf)
  expect(new Set(LINES.map(([command]) => command))).toEqual(new Set(wanted))
})

describeAsRoot("--json on a real host", () => {
  let machine: LabCommands
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
    const lab = { name: "json", nodes: { n1: null, n2: null }, networks: { lan: null } }
    const workload = { node: "n1", network: "lan" }
    writeFileSync(machine.host.file(FILE), JSON.stringify({ ...lab, workloads: { a: workload, b: workload } }))
    writeFileSync(machine.host.file("/var/lib/passphrase"), "a long enough passphrase\n", { mode: 0o600 })
  })
  afterAll(() => machine.host.close())

  test.each(LINES.map(([command, words, node]) => [`ovl ${command} ${words} --json`, node] as const))(
    "%s prints one document",
    async (line, node) => {
      const result = await (node ? machine.on(node, line) : machine.run(["sh", "-c", line]))
      // The status of `doctor` depends on the machine.
      if (!line.startsWith("ovl doctor")) expect(done(result)).toBe("done")
      expect(JSON.parse(result.stdout)).toBeObject()
    },
    120_000,
  )
})
