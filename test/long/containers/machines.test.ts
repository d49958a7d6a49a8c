/** `make test SUITE=containers`: `attach --container` with LXC and systemd-machined. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { join } from "node:path"
import { ROOT } from "../../support/environment.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { until } from "../../support/wait.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { mountPackages } from "../../support/unpacked-packages.ts"

const PREPARE = `set -e
mount -t tmpfs private /var/lib
mount -t cgroup2 private /sys/fs/cgroup
root=/var/lib/machines/box
mkdir -p $root/usr $root/bin $root/dev $root/proc $root/sys /var/lib/lxc/box /run/dbus /run/systemd/machines /run/systemd/system
cp $(command -v busybox) $root/bin
cat >/var/lib/lxc/box/config <<END
lxc.rootfs.path = dir:$root
lxc.net.0.type = empty
lxc.init.cmd = /bin/busybox sleep 600
lxc.apparmor.profile = unchanged
END`
const BUS_CONFIG = `<busconfig><listen>unix:path=/run/dbus/system_bus_socket</listen>
<policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>`

describeAsRoot("attach --container", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    node = cluster.node("n1")
    mountPackages(node.machine, join(ROOT, ".cache/container-managers"))
    node.machine.sh(PREPARE)
    node.ovl("network create red")
    node.ovl("run -d --network red --name peer")
  })
  afterAll(async () => {
    node.machine.try("rmdir /sys/fs/cgroup/lxc.pivot")
    await cluster.close()
  })

  /** `start` resolves to the function that stops the container. */
  async function followsRestart(program: string, start: () => Promise<() => unknown>): Promise<void> {
    let stop = await start()
    try {
      node.ovl(`attach --network red --container ${program}:box --name ${program}`)
      const { id, ip } = node.endpoint(program)
      await stop()
      await until(() => node.endpoint(program).state === "pending", "the endpoint waits")
      stop = await start()
      await until(() => node.endpoint(program).state === "up", "the endpoint is back")
      node.exec("peer", `ping -c1 -W5 ${program}`)
      expect(node.endpoint(program)).toMatchObject({ id, ip })
      const { stderr } = node.try(`attach --network red --container ${program}:nobody`)
      expect(stderr).toContain(`container nobody: not found in ${program}\n`)
    } finally {
      await stop()
    }
  }

  test("follows a container of LXC", () =>
    followsRestart("lxc", async () => {
      node.machine.run("lxc-start -n box -l ERROR -o /run/lxc.log")
      return () => node.machine.try("lxc-stop -k -n box")
    }))

  // Registering needs systemd as the first process. So machined finds the machine in its state, as after its restart.
  test("follows a machine of machinectl", async () => {
    const { machine } = node
    machine.sh("cat >/run/bus.conf; dbus-daemon --config-file /run/bus.conf --fork", { input: BUS_CONFIG })
    await followsRestart("machinectl", async () => {
      const leader = machine.start(["unshare", "--net", "sh", "-c", "echo ready; exec sleep 600"])
      await leader.waitForOutput("ready")
      const state = `NAME=box\nSCOPE=machine-box.scope\nCLASS=container\nLEADER=${leader.innerPid}\n`
      machine.sh("cat >/run/systemd/machines/box", { input: state })
      const machined = machine.start("/usr/lib/systemd/systemd-machined")
      await until(
        () => machine.try("machinectl show box").status === 0,
        () => `box is known: ${machined.stderr}`,
      )
      return () => {
        for (const each of [leader, machined]) each.signal("SIGKILL")
      }
    })
  })
})
