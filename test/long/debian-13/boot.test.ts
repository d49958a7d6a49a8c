/**
 * A node that was installed from the deb runs containers of Docker, Podman and Quadlet and a guest of libvirt, through
 * reboots. Its daemon starts later than any of them would wait for it.
 */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { mkdirSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { addDebian13, DEB, IDLE, IMAGE, STEP_TIMEOUT_MS, shell } from "../../support/debian-13.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { BOOT_TIMEOUT_MS, rebootSystem, type SystemNode } from "../../support/system-host.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(STEP_TIMEOUT_MS)

const MAC = "52:54:00:00:00:01"
/** Without a disk: iPXE takes its lease and answers pings while it waits for a server, and then starts over. */
const GUEST = `<domain type='qemu'>
  <name>guest</name>
  <memory unit='MiB'>64</memory>
  <os><type arch='x86_64'>hvm</type><boot dev='network'/><bios rebootTimeout='0'/></os>
  <devices>
    <interface type='ethernet'><mac address='${MAC}'/><target dev='vm1' managed='no'/><model type='virtio'/></interface>
  </devices>
</domain>`
/** The test host has no controllers, security module or devices to offer. */
const QEMU_SETTINGS = 'namespaces = []\ncgroup_controllers = []\nremember_owner = 0\nsecurity_driver = "none"\n'
const QUADLET = `[Container]
ContainerName=quadlet
Image=localhost/box
Network=red
Exec=${IDLE}
[Install]
WantedBy=multi-user.target`
const OWN_UNIT = `[Service]
ExecStart=/usr/bin/podman run --rm --replace --cgroups split --name unit \\
  --network red box ${IDLE}
ExecStop=/usr/bin/podman stop unit
Delegate=yes
[Install]
WantedBy=multi-user.target`
const DROP_IN = "/etc/systemd/system/ovl.service.d/test.conf"
const MEMBERS = ["docker", "guest", "podman", "quadlet", "unit"]

describeAsRoot("Debian 13 with the deb", () => {
  let cluster: TestCluster
  let server: TestNode
  let node: SystemNode
  const sh = (script: string) => shell(node, script)
  const write = (path: string, text: string) => {
    mkdirSync(dirname(node.machine.file(path)), { recursive: true })
    writeFileSync(node.machine.file(path), `${text}\n`)
  }
  const running = () =>
    sh("docker ps --format '{{.Names}}'; podman ps --format '{{.Names}}'; virsh list --name").split(/\s+/).sort()
  /** What systemd itself logged in a boot: 0 is this one, -1 the one before. */
  const managerLog = (boot: number) => sh(`journalctl -b ${boot} -o cat _PID=1`)

  async function expectAllRunning(): Promise<void> {
    // systemd counts the hand-written unit as started before its container runs.
    await until(
      () => running().length === MEMBERS.length,
      () => `all run: ${running()}`,
      60_000,
    )
    expect(running()).toEqual(MEMBERS)
    expect(managerLog(0)).not.toMatch(/ordering cycle/i)
  }

  async function expectAllReachable(): Promise<void> {
    for (const name of MEMBERS)
      await until(() => server.try(`exec peer ping -c1 -W1 ${name}`).status === 0, `${name} answers`, BOOT_TIMEOUT_MS)
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server"] })
    server = cluster.node("server")
    server.ovl("network create red --subnet 10.65.10.0/24")
    server.ovl("run -d --network red --name peer")
    node = await addDebian13(cluster, "node")
  }, STEP_TIMEOUT_MS)
  afterAll(() => cluster?.close())

  test("joins, and its containers and its guest answer another node", async () => {
    sh(`dpkg -i ${DEB}; ovl install join ${server.address} --token ${server.ovl("token create")}; ovl install podman`)
    await until(() => sh("docker network ls").includes("red"))
    write("/etc/containers/systemd/apps/quadlet.container", QUADLET)
    write("/etc/systemd/system/unit.service", OWN_UNIT)
    write("/etc/libvirt/qemu.conf", QEMU_SETTINGS)
    write("/etc/default/libvirt-guests", "ON_SHUTDOWN=shutdown\nSHUTDOWN_TIMEOUT=1")
    write("/root/guest.xml", GUEST)
    sh(`${IMAGE} | docker import - box; ${IMAGE} | podman import - box
      docker run -d --restart always --name docker --network red box ${IDLE}
      podman run -d --restart always --name podman --network red box ${IDLE}
      ovl attach --network red --tap vm1 --name guest --mac ${MAC}
      systemctl restart libvirtd; virsh define /root/guest.xml; virsh autostart guest; virsh start guest
      systemctl daemon-reload; systemctl enable --now podman-restart unit; systemctl start quadlet`)
    await expectAllRunning()
    await expectAllReachable()
    expect(node.ovl("doctor -v")).toMatch(/^ok +boot order/m)
  })

  test("all return after a reboot, and have stopped before the daemon", async () => {
    write(DROP_IN, "[Service]\nExecStartPre=/bin/sleep 20")
    await rebootSystem(cluster, node)
    await expectAllRunning()
    await expectAllReachable()
    const [beforeDaemon] = managerLog(-1).split("Stopping ovl.service")
    for (const unit of ["docker", "containerd", "podman-restart", "quadlet", "unit", "libvirt-guests"])
      expect(beforeDaemon).toContain(`Stopped ${unit}.service`)
  })

  test("instances of templates start after the daemon", () => {
    for (const unit of ["podman-kube@a.service", "systemd-nspawn@a.service"])
      expect(sh(`systemctl show --value -p After ${unit}`).split(" ")).toContain("ovl.service")
  })

  test("all return while no server answers, and are reached when it is back", async () => {
    sh(`rm ${DROP_IN}`)
    await server.stop()
    await rebootSystem(cluster, node)
    await expectAllRunning()
    await server.serve()
    await expectAllReachable()
  })

  test("a container that was started by hand does not wait for a daemon that the shutdown has stopped", async () => {
    sh(`podman run -d --name by-hand --network red box ${IDLE}`)
    const calls = `${cluster.scratch}/calls`
    write(
      "/etc/systemd/system/late.service",
      `[Unit]\nBefore=ovl.service\n[Service]\nRemainAfterExit=yes
ExecStop=sh -c 'echo {} | timeout 8 /usr/local/libexec/netavark/ovl teardown /none >${calls}'`,
    )
    sh("systemctl daemon-reload; systemctl start late")
    await rebootSystem(cluster, node)
    expect(await Bun.file(calls).text()).toContain("cannot reach the daemon")
    await until(() => !node.ovl("endpoint ls").includes("by-hand"))
  })

  test("managers that the administrator starts before the daemon form no cycle", async () => {
    write("/etc/systemd/system/store.service", "[Unit]\nAfter=containerd.service\n[Service]\nExecStart=/bin/true")
    write(DROP_IN, "[Unit]\nWants=store.service\nAfter=store.service")
    await rebootSystem(cluster, node)
    await expectAllRunning()
    expect(sh("systemctl show --value -p Before ovl")).not.toContain("containerd")
  })

  test("the boot ends, and the managers run, if the daemon cannot start", async () => {
    write(
      DROP_IN,
      "[Service]\nExecStart=\nExecStart=/usr/bin/ovl serve --data-dir /var/lib/other --store etcd://192.168.1.1:2379",
    )
    await rebootSystem(cluster, node)
    expect(sh("systemctl is-active containerd docker libvirtd").split("\n")).toEqual(["active", "active", "active"])
    expect(sh("journalctl -b -o cat -u ovl")).toContain("192.168.1.1:2379")
    expect(node.machine.try("systemctl is-active ovl").status).not.toBe(0)
  })
})
