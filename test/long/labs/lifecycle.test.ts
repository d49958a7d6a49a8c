/** The life of a lab's workloads and hosts: `ready`, `after`, `lab kill` and its siblings, and `lab power`. */
import { afterEach, beforeEach, describe, expect, setDefaultTimeout, test } from "bun:test"
import type { LabWorkloadView } from "../../../src/lab/workload/list.ts"
import { RunMachine } from "../../netns/lab-runs.ts"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"

setDefaultTimeout(240_000)

const SERVER = "exec /usr/bin/python3 -m http.server 80"
const SERVERS = `name: servers
nodes: { n1: { role: server }, n2: { role: server }, n3: { role: server } }
networks: { lan: { subnet: 10.9.0.0/24 }, auto: }
workloads:
  client: { node: n1, network: lan }
  web:
    node: n2
    networks: [lan, auto]
    files: [/run/disk]
    exec: ip link add own type bridge
    command: echo boot | tee -a /run/disk/boots /run/boots; ${SERVER}
    ready: 80
  kept: { node: n3, network: lan, restart: always, after: web, command: sleep infinity }
`

describeAsRoot("a lab's workloads and hosts", () => {
  const machine = new RunMachine({ "servers.yaml": SERVERS })
  afterEach(() => machine.output("ovl lab down --all"))
  const workloads = async (): Promise<LabWorkloadView[]> =>
    JSON.parse(await machine.output("ovl lab ls --json"))[0].workloads
  const statuses = async () => Object.fromEntries((await workloads()).map(({ name, status }) => [name, status]))
  const up = (entries: Record<string, object>) => {
    const all = Object.entries(entries).map(([name, entry]) => [name, { network: "lan", ...entry }])
    machine.write(
      "lab.json",
      JSON.stringify({ name: "order", networks: { lan: {} }, workloads: Object.fromEntries(all) }),
    )
    return machine.sh("ovl lab up -q lab.json")
  }

  test("a workload starts when those of its `after` are ready, in `lab up` and in `lab start`", async () => {
    const user = { after: "web", command: "curl -sSo /dev/null web && echo served", ready: "exited" }
    expect(await up({ user, web: { command: `sleep 1; ${SERVER}`, ready: 80 } })).toMatchObject({
      status: 0,
      stderr: "",
    })
    await machine.output("ovl lab kill web; ovl lab start user web")
    expect(await machine.output("ovl lab logs user")).toBe("served\nserved\n")
  })

  test("a workload that is not ready holds its dependents until a later `lab up`", async () => {
    const entries = {
      db: { command: "echo waits; exec sleep infinity", ready: "cat /run/open", "ready-timeout": "1s" },
      app: { after: ["db"], command: "echo started; exec sleep infinity" },
    }
    expect((await up(entries)).stderr).toContain("workload db: not ready after 1 s: `cat /run/open`")
    expect(await machine.output("ovl lab logs")).toBe("db  | waits\n")
    expect((await machine.commands.failures()).join()).toContain("it has not become ready")
    await machine.output("ovl lab exec n1 touch /run/open; ovl lab up -q lab.json")
    expect(await machine.output("ovl lab logs")).toBe("db  | waits\napp | started\n")
  })

  test("--no-wait keeps the order of `after`, and the lab passes `lab verify`", async () => {
    await up({
      web: { command: `sleep 1; ${SERVER}`, ready: 80 },
      user: { after: "web", command: "curl -sSo /dev/null web && exec sleep infinity", ready: "test -d /" },
      client: { after: "user" },
      last: { ready: "test -d /" },
    })
    await machine.output("ovl lab kill web user; ovl lab start --no-wait user web; ovl lab exec client curl -sS web")
    await machine.output("ovl lab power off n1; ovl lab power on --no-wait n1")
    expect(await machine.commands.failures()).toEqual([])
  })

  test("a repeated `power on` continues a failed one, and replaces no workload", async () => {
    await up({
      db: { exec: "echo ran >> /run/execs", ready: "test ! -e /var/lib/closed", "ready-timeout": "3s" },
      app: { after: "db", command: "sleep infinity" },
    })
    const failed = await machine.sh("touch /var/lib/closed; ovl lab power off n1; ovl lab power on n1")
    expect(failed.stderr).toContain("workload db: not ready")
    expect(await machine.output("rm /var/lib/closed; ovl lab power on n1; ovl lab exec n1 cat /run/execs")).toBe(
      "ran\n",
    )
    expect(await machine.commands.failures()).toEqual([])
  })

  test("a port on the loopback address does not count", async () => {
    const { stderr } = await up({ web: { command: `${SERVER} --bind 127.0.0.1`, ready: 80, "ready-timeout": "10s" } })
    expect(stderr).toContain("port 80/tcp is open only on 127.0.0.1")
  })

  test("the commands take a tenant's workload, and their hints work on the machine", async () => {
    machine.write(
      "t.yaml",
      "name: t\ntenants: {acme: }\nnetworks: {lan.acme: }\nworkloads: {db.acme: {network: lan.acme, command: sleep infinity}}",
    )
    await machine.output("ovl lab up -q t.yaml; ovl lab pause db.acme")
    expect(await workloads()).toMatchObject([{ status: "paused", addresses: { "lan.acme": [expect.any(String)] } }])
    const { stderr } = await machine.sh("ovl lab start db.acme")
    await machine.output(/`(.*?)`/.exec(stderr)![1]!)
    expect(await statuses()).toEqual({ "db.acme": "running" })
  })

  test("a site's router comes back with its NAT", async () => {
    await machine.output(`ovl lab up -q ${ROOT}/labs/sites.yaml; ovl lab power off home; ovl lab power on home`)
    expect(await machine.commands.failures()).toEqual([])
  })

  describe("with three servers", () => {
    beforeEach(() => machine.output("ovl lab up -q servers.yaml"))

    test("a power cut keeps files, addresses and logs, and loses /run", async () => {
      const before = await workloads()
      await machine.output("ovl lab power off n2; ovl lab power off n2")
      expect(await statuses()).toEqual({ client: "running", kept: "running", web: "off" })
      expect((await machine.sh("ovl lab start web")).stderr).toContain("host n2 of lab servers is powered off")
      expect(await machine.output("ovl lab logs web --tail 1")).toStartWith("ovl lab: powered off")
      await machine.output("ovl lab power on n2; ovl lab power on n2")
      expect(await workloads()).toEqual(before)
      const boots = await machine.output(
        "ovl lab exec web grep -c boot /run/disk/boots /run/boots; ovl lab logs web | grep -cx boot",
      )
      expect(boots).toBe("/run/disk/boots:2\n/run/boots:1\n2\n")
      expect(await machine.commands.failures()).toEqual([])
    })

    test("a peer's connection gets no reset from a power cut", async () => {
      const peer = machine.start(
        "ovl lab exec client bash --norc -c 'exec 3<>/dev/tcp/web/80; echo open; read; ss -Htn'",
      )
      await peer.waitForOutput("open")
      await machine.output("ovl lab power off n2")
      peer.closeInput()
      expect((await peer.ended).stdout).toContain("ESTAB")
    })

    test("faults outlast a power cut", async () => {
      await machine.output(
        "ovl lab partition client web; ovl lab link set n1 n2 --delay 1ms; ovl lab power off n2; ovl lab power on n2",
      )
      expect(JSON.parse(await machine.output("ovl lab ls --json"))[0].faults).toMatchObject([
        { inForce: true },
        { inForce: true },
      ])
      expect((await machine.sh("ovl lab exec client ping -c1 -W1 web")).status).toBe(1)
    })

    test("after a cut of all, workloads start as soon as a majority is on", async () => {
      const first = await machine.sh("ovl lab power off n1 n2 n3; ovl lab power on n3")
      expect(first).toMatchObject({
        status: 0,
        stderr: expect.stringContaining("the workloads of n3 have not started"),
      })
      await machine.output("ovl lab power on n2")
      expect(await statuses()).toEqual({ client: "off", kept: "running", web: "running" })
    })

    test("`lab up` after a power cut keeps a workload's files, unless the workload has changed", async () => {
      const bootsAfterUp = (file: string) =>
        machine.output(`ovl lab power off n2; ovl lab up -q ${file}; ovl lab exec web cat /run/disk/boots`)
      machine.write("changed.yaml", SERVERS.replace("echo boot", "echo changed"))
      expect(await bootsAfterUp("servers.yaml")).toBe("boot\nboot\n")
      expect(await bootsAfterUp("changed.yaml")).toBe("changed\n")
    })

    test("`lab up` powers hosts on", async () => {
      await machine.output("ovl lab power off n1 n3; ovl lab up -q servers.yaml")
      expect(await machine.commands.failures()).toEqual([])
    })
  })
})
