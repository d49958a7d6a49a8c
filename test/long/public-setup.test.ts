/** Hosts with public addresses that `ovl install` and `ovl node add` set up, through a real sshd. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { installerOf } from "../support/installer.ts"
import { describeUnless, NOT_ROOT } from "../support/needs.ts"
import { pageCommand } from "../support/page-commands.ts"
import { addPrivateNetwork, PRIVATE_ADDRESSES, problemCodes } from "../support/private-network.ts"
import { shareNetwork, useOnlyPublicAddresses } from "../support/public-hosts.ts"
import { installSsh, NO_OPENSSH, startSshd } from "../support/ssh.ts"
import { dropInput, SECRET, UnderlayTap, untilPair } from "../support/tunnel.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(360_000)
const SLOW = { timeoutMs: 180_000 }

type Use = (hosts: [TestNode, TestNode, TestNode], cluster: TestCluster) => Promise<void>

/** Root of the first host can log in to the others by their names. No host has a daemon. */
function withRentedHosts(count: 2 | 3, use: Use): Promise<void> {
  const nodes = ["host-1", "host-2", "host-3"].slice(0, count)
  return withCluster({ nodes, start: false }, async (cluster) => {
    useOnlyPublicAddresses(cluster)
    const [first, ...others] = cluster.nodes as [TestNode, ...TestNode[]]
    const key = join(cluster.scratch, "key")
    installSsh(first.machine, key)
    for (const { name, address, machine } of others) {
      await startSshd(machine, key)
      first.machine.sh(`printf '\\nHost ${name}\\nHostName ${address}\\n' >>/run/home/.ssh/config`)
    }
    await use(cluster.nodes as Parameters<Use>[0], cluster)
  })
}

/** Runs `ovl node add`, and returns its warnings about the tunnel with their hints. */
function addWarnings(first: TestNode, args: string): string[] {
  const { hosts } = JSON.parse(first.ovl(`node add --json ${args}`, SLOW)) as {
    hosts: { warnings: { message: string; hint: string }[] }[]
  }
  const warnings = hosts.flatMap((host) => host.warnings).map(({ message, hint }) => `${message}; ${hint}`)
  return warnings.filter((text) => text.includes("WireGuard"))
}

describeUnless(NOT_ROOT, NO_OPENSSH)("hosts with public addresses", () => {
  test("show nothing of a request on the underlay after the README's setup, also without --secure", () =>
    withRentedHosts(3, async ([first, second, third], cluster) => {
      const words = (start: string) => pageCommand("README.md", start).split(" ").slice(1)
      const tap = await UnderlayTap.start(cluster, "not tcp port 22")
      expect(installerOf(first, cluster)(...words("ovl install serve").slice(1)).status).toBe(0)
      const added = first.try([...words("ovl node add"), "host-3"], SLOW)
      expect({ status: added.status, stderr: added.stderr }).toEqual({
        status: 0,
        stderr: expect.not.stringMatching(/WireGuard|VXLAN/),
      })
      first.ovl("network create shop")
      await second.untilHasNetwork("shop")
      second.machine.sh(`mkdir /run/www; echo answer-${SECRET} >/run/www/index.html`)
      second.ovl("run -d --network shop --name web -- busybox httpd -f -h /run/www")
      await until(() => second.machine.run("ip netns exec ovl-web ss -Hltn").includes(":80 "), "web listens")
      const request = [..."run --network shop -- curl http://web/".split(" "), "-sH", `Authorization: Bearer ${SECRET}`]
      const answers = [third, first].map((node) => node.ovl(request))
      expect({ answers, isClear: await tap.contains(SECRET) }).toEqual({
        answers: [`answer-${SECRET}`, `answer-${SECRET}`],
        isClear: false,
      })
      // The same search finds what the hosts themselves send.
      third.machine.sh(`echo ${SECRET} >/dev/udp/${second.address}/9`)
      expect(await tap.contains(SECRET)).toBe(true)
    }))

  test("get a warning from `node add` if the tunnel's ports are closed, before any workload runs", () =>
    withRentedHosts(2, async ([first]) => {
      const open = dropInput(first, "-p udp --dport 4794:4795")
      await first.serve()
      expect(addWarnings(first, "host-2")).toEqual([
        expect.stringMatching(/^WireGuard between host-2 and host-1 .* stay encrypted; allow UDP port 4794/),
      ])
      open()
      expect(addWarnings(first, "host-2")).toEqual([])
    }))

  test("keep VXLAN without a warning after `node add --no-prefer-tunnel`", () =>
    withRentedHosts(2, async ([first, second]) => {
      await first.serve({ extra: ["--no-prefer-tunnel"] })
      expect(addWarnings(first, "--no-prefer-tunnel host-2")).toEqual([])
      await shareNetwork([first, second])
      await untilPair(first, second, "vxlan")
      expect(first.try("node add --prefer-tunnel host-2", SLOW).stderr).toContain("--prefer-tunnel does not change it")
    }))

  for (const command of ["node add", "install join"])
    for (const kind of ["public", "private"])
      test(`advertise their ${kind} address after \`${command}\` if the server does so`, () =>
        withRentedHosts(2, async ([first, second], cluster) => {
          addPrivateNetwork(first, second)
          const wanted = kind === "public" ? [first.address, second.address] : [...PRIVATE_ADDRESSES]
          await first.launch(["serve", "--name", first.name, "--advertise", wanted[0]!])
          // The join names the server's other address.
          const server = kind === "public" ? PRIVATE_ADDRESSES[0] : first.address
          if (command === "node add") first.ovl("node add host-2", SLOW)
          else expect(installerOf(second, cluster)("join", server, "--token", first.ovl("token create")).status).toBe(0)
          expect(first.nodes().map(({ address }) => address)).toEqual(wanted)
          expect(problemCodes(second)).not.toContain("address_off_route")
        }))
})
