/** The sample with Debian's FRR. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { join } from "node:path"
import { done, LabCommands } from "../../netns/lab-commands.ts"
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
})
