/** A service that a release installed, with Podman, CNI and a workload, is taken over by each kind of package. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { version } from "../../../package.json"
import { LAST_RELEASE, type Release } from "../../compat/released.ts"
import { ovlCommand, type TestCluster, withCluster } from "../../support/cluster.ts"
import { addDebian13, DEB, IMAGE, RPM, STEP_TIMEOUT_MS, shell } from "../../support/debian-13.ts"
import { ROOT } from "../../support/environment.ts"
import { requireRelease } from "../../support/harness.ts"
import { run } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { rebootSystem, type SystemNode } from "../../support/system-host.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(STEP_TIMEOUT_MS)

const LINKS = "/usr/local/libexec/netavark/ovl /opt/cni/bin/ovl"
/** Debian's rpm has none of the system's packages in its database. */
const RPM_INSTALL = "rpm -U --nodeps"
/** The last release whose unit does not start before libvirt and Podman. */
const WITHOUT_BOOT_ORDER = "0.3.0"
const PACKAGES = [
  ["deb", `dpkg -i ${DEB}`],
  ["rpm", `${RPM_INSTALL} ${RPM}`],
]

function withHost(use: (node: SystemNode, cluster: TestCluster) => Promise<void>): Promise<void> {
  return withCluster({ nodes: [], start: false }, async (cluster) => use(await addDebian13(cluster, "node"), cluster))
}

/** The workload `web` writes a line at each of its starts, and ends when /run/end appears. */
function startService(node: SystemNode, program: string): void {
  shell(
    node,
    `${program} install serve; hash -r; ovl install podman; ovl install cni; ovl network create red --subnet 10.65.10.0/24
    ovl run -d --network red --name web --restart always -- sh -c 'echo >>/run/starts; until rm /run/end; do sleep 0.2; done'
    ${IMAGE} | podman import - box`,
  )
}

async function expectWorkloadRestarts(node: SystemNode): Promise<void> {
  const before = node.machine.read("/run/starts")
  shell(node, "touch /run/end")
  await until(() => node.machine.read("/run/starts") !== before, "the workload starts again")
}

function expectPodmanWorks(node: SystemNode): void {
  expect(shell(node, "podman run --rm --cap-add NET_RAW --network red box /bin/busybox ping -c1 -W20 web")).toContain(
    "1 packets received",
  )
}

const daemonVersion = (node: SystemNode) => node.status().node.version
const unitsAfterDaemon = (node: SystemNode) => shell(node, "systemctl show --value -p Before ovl").split(" ")

/** Packages of the last release's program, with the files of this tree. */
function packRelease(cluster: TestCluster): string {
  const to = join(cluster.scratch, "release")
  const options = ["--program", requireRelease(LAST_RELEASE), "--version", LAST_RELEASE, "--to", to]
  run([process.execPath, join(ROOT, "scripts/dist.ts"), ...options])
  return to
}

for (const release of [WITHOUT_BOOT_ORDER, LAST_RELEASE] as const)
  describeAsRoot(`a package over \`ovl install\` of ${release}`, () => packagesOver(release))

function packagesOver(release: Release): void {
  test.each(PACKAGES)("the %s takes over by its hint, and all that named the copy keeps working", (_kind, install) =>
    withHost(async (node, cluster) => {
      startService(node, requireRelease(release))
      expect(shell(node, `${install} 2>&1`)).toContain("hint: /usr/bin/ovl install switches")
      // The unit is still the release's.
      expect(unitsAfterDaemon(node)).toContain("libvirtd.service")
      shell(node, "/usr/bin/ovl install")
      expect(daemonVersion(node)).toBe(version)
      expect(shell(node, `readlink ${LINKS}`)).toBe("/usr/bin/ovl\n/usr/bin/ovl")
      expectPodmanWorks(node)
      // A running daemon would replace a supervisor that has failed.
      shell(node, "systemctl stop ovl")
      await expectWorkloadRestarts(node)

      await rebootSystem(cluster, node)
      expect(node.ovl("install")).toMatch(/^removed +\/usr\/local\/bin\/ovl$/m)
      expectPodmanWorks(node)
      expect(node.status().health).toBe("ok")
    }),
  )
}

describeAsRoot(`this program over \`ovl install\` of ${WITHOUT_BOOT_ORDER}`, () => {
  test("doctor asks for `ovl install` after only the program was replaced; a dangling link is reported and repaired", () =>
    withHost(async (node) => {
      startService(node, requireRelease(WITHOUT_BOOT_ORDER))
      shell(node, `install ${ovlCommand()[0]} /usr/local/bin; systemctl restart ovl`)
      expect(node.try("doctor -v").stdout).toMatch(/^warning +boot order.*\n.*ovl install/m)
      node.ovl("install")
      expect(node.try("doctor -v").stdout).toMatch(/^ok +boot order/m)
      expect(unitsAfterDaemon(node)).toContain("podman-restart.service")

      const codes = () => node.status().problems.map(({ code }) => code)
      shell(node, `for link in ${LINKS}; do ln -sf /gone/bin/ovl $link; done`)
      expect(codes()).toContain("plugin_link_dangling")
      shell(node, "systemctl restart ovl")
      expect(codes()).not.toContain("plugin_link_dangling")
      expectPodmanWorks(node)
    }))
})

describeAsRoot("the rpm", () => {
  test("starts nothing, replaces a running daemon, and leaves workloads and data when it is erased", () =>
    withHost(async (node, cluster) => {
      const state = () => node.machine.try("systemctl is-active ovl").stdout.trim()
      shell(node, `${RPM_INSTALL} ${packRelease(cluster)}/*.rpm`)
      expect(state()).toBe("inactive")
      shell(node, "systemctl enable --now ovl")
      expect(daemonVersion(node)).toBe(LAST_RELEASE)

      shell(node, `${RPM_INSTALL} ${RPM}`)
      expect(daemonVersion(node)).toBe(version)
      startService(node, "ovl")
      expect(shell(node, "rpm -V --nodeps ovl; ls /usr/local/bin")).toBe("")

      shell(node, "rpm -e ovl")
      expect(state()).toBe("inactive")
      expect(shell(node, "find /usr/bin /usr/lib /usr/share -name 'ovl*' -o -name '*-ovl.*'")).toBe("")
      await expectWorkloadRestarts(node)

      shell(node, `${RPM_INSTALL} ${RPM}; systemctl start ovl`)
      expectPodmanWorks(node)
      shell(node, "ovl uninstall --purge; rpm -e ovl")
      expect(
        shell(node, "find /etc /opt /usr/local /var/lib /run -maxdepth 4 -name '*ovl*' ! -path '/run/systemd/*'"),
      ).toBe("")
    }))
})
