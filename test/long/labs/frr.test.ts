/** The sample, and the routed lab of the manual, with Debian's FRR. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { done, LabCommands } from "../../netns/lab-commands.ts"
import { parsePage } from "../../support/console-page.ts"
import { ROOT } from "../../support/environment.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { mountPackages } from "../../support/unpacked-packages.ts"

/** What the package's own script does. */
const ADD_USERS = `groupadd -rf frr; groupadd -rf frrvty; id frr || useradd -r -l -M -g frr -G frrvty frr
chown -R frr:frr /etc/frr`
const MACHINE_FILES = `find /etc/frr /var/tmp /var/log ${ROOT}/labs/frr -type f | sort | xargs -r cksum`

describeAsRoot("labs/frr.yaml", () => {
  let machine: LabCommands
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
    mountPackages(machine.host, join(ROOT, ".cache/frr"))
    machine.host.sh(ADD_USERS)
  })
  afterAll(() => machine.host.close())

  test("the routers learn their routes by BGP, and each has its own vtysh and configuration", async () => {
    const files = machine.host.sh(MACHINE_FILES)
    expect(done(await machine.ovl("lab", "up", "-q", join(ROOT, "labs/frr.yaml")))).toBe("done")
    expect(await machine.failures()).toEqual([])
    const vtysh = async (router: string, command: string) => {
      const { stdout, stderr } = await machine.ovl("lab", "exec", router, "vtysh", "-c", command)
      return stdout + stderr
    }
    expect(await vtysh("r1", "show ip route bgp")).toMatch(/B>\* 10\.2\.0\.0\/24 .* via 10\.0\.12\.2/)
    expect(await vtysh("r2", "show ip route bgp")).toMatch(/B>\* 10\.1\.0\.0\/24 .* via 10\.0\.12\.1/)
    expect(await vtysh("r1", "write memory")).toContain("[OK]")
    expect(done(await machine.on("n1", "ovl restart r1"))).toBe("done")
    expect(await machine.failures()).toEqual([])
    expect(done(await machine.ovl("lab", "down"))).toBe("done")
    expect(machine.host.sh(MACHINE_FILES)).toBe(files)
  })

  test("the routed lab of the manual changes from BIRD to FRR", async () => {
    const { steps } = parsePage(readFileSync(join(ROOT, "docs/labs/routed-lab.md"), "utf8"))
    const files = new Map(steps.flatMap((step) => (step.kind === "file" ? [[step.name, step.text] as const] : [])))
    const write = (name: string, text: string) => {
      const path = machine.host.file(`/var/lib/routed/${name}`)
      mkdirSync(dirname(path), { recursive: true })
      writeFileSync(path, text)
    }
    const up = async () => done(await machine.ovl("lab", "up", "-q", "/var/lib/routed/routed.yaml"))
    for (const [name, text] of files) write(name, text)
    expect(await up()).toBe("done")
    write("routed.yaml", files.get("routed.yaml")!.replace(/^x-router:.*\n(?: .*\n)+/m, files.get("x-router.yaml")!))
    expect(await up()).toBe("done")
    expect(await machine.failures()).toEqual([])
    const { stdout } = await machine.ovl("lab", "exec", "r1", "vtysh", "-c", "show ip route")
    expect(stdout).toMatch(/O>\* 10\.2\.0\.0\/24 /)
    expect(done(await machine.ovl("lab", "down"))).toBe("done")
  })
})
