/** A host that is attached to a secure network boots, and a unit calls a member before ovl's daemon starts. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { copyFileSync, writeFileSync } from "node:fs"
import { TestCluster } from "../../support/cluster.ts"
import { addDebian13, DEB, STEP_TIMEOUT_MS, shell } from "../../support/debian-13.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { rebootSystem, type SystemNode } from "../../support/system-host.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(STEP_TIMEOUT_MS)

/** The address of a workload, which the host's default gateway answers too. */
const MEMBER = "10.68.0.7"
const EARLY_CALLER = `[Unit]
After=network.target nftables.service
Before=ovl.service
[Service]
Type=oneshot
ExecStart=sh -c 'if ping -c1 -W2 ${MEMBER} >&2; then echo sent; else echo held; fi >/run/early'
[Install]
WantedBy=multi-user.target
`

describeAsRoot("the boot of a host on a secure network", () => {
  let cluster: TestCluster
  let node: SystemNode
  const sh = (script: string) => shell(node, script)

  /** Returns what became of the early packet. */
  async function reboot(): Promise<string> {
    await rebootSystem(cluster, node)
    await until(() => node.try("status").status === 0, "the node is healthy")
    expect(sh("journalctl -b -o cat _PID=1")).not.toMatch(/ordering cycle/i)
    return sh("cat /run/early")
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: [], start: false })
    cluster.outside.run(`ip addr add ${MEMBER} dev lo`)
    node = await addDebian13(cluster, "node")
    copyFileSync(Bun.which("wireguard-go")!, node.machine.file("/usr/bin/wireguard-go"))
    writeFileSync(node.machine.file("/etc/systemd/system/early.service"), EARLY_CALLER)
    sh(`dpkg -i ${DEB}; ovl install serve; systemctl enable early
      ovl network create sealed --secure --subnet 10.68.0.0/24
      ovl run -d --network sealed --name member --ip ${MEMBER} --restart always -- sleep infinity
      ovl attach --network sealed --host`)
  }, STEP_TIMEOUT_MS)
  afterAll(() => cluster?.close())

  test.each(["disable", "enable"])("sends nothing unencrypted after `systemctl %s nftables`", async (verb) => {
    sh(`systemctl ${verb} nftables`)
    expect(await reboot()).toBe("held")
    await until(() => node.machine.try(`ping -c1 -W1 -I ovlh-sealed ${MEMBER}`).status === 0, "the member answers")
  })

  test("is not filtered after a detach", async () => {
    node.ovl("detach node")
    expect(await reboot()).toBe("sent")
  })
})
