/** `attach --host --expose` with ranges and `all`. */
import { expect } from "bun:test"
import { type TestNode, withCluster } from "../../support/cluster.ts"
import { describeFirewalls } from "../../support/firewalls.ts"
import { notInstalled, testUnless } from "../../support/needs.ts"
import { ServicePeer } from "../../support/service-peer.ts"

const OWN = ["10.65.10.9", "fd00:65::9"]
const ATTACH = `attach --network red --host --ip ${OWN[0]} --ip6 ${OWN[1]}`
const PORTS = [7999, 8000, 8100, 8101]

describeFirewalls("a host with exposed ranges", (firewall) => {
  testUnless(notInstalled("python3"))(
    "members reach the ports of a range, or all, also after a restart",
    () =>
      withCluster({ nodes: ["one", "two"], start: false }, async ({ nodes }) => {
        const [one, two] = nodes as [TestNode, TestNode]
        firewall.prepare(two.machine)
        await one.serve()
        await two.join(one)
        one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65::/64")
        const far = await ServicePeer.run(one, "far", "--network red")
        two.machine.run("ip netns attach host 1")
        await ServicePeer.start(two, "host", "host", PORTS)
        const expectOpen = async (protocol: "tcp" | "udp", ports: number[]) => {
          for (const address of OWN)
            for (const port of PORTS) {
              const ask = () => far.ask([address, port, protocol])
              if (ports.includes(port)) expect((await ask())[0]).toStartWith("host ")
              else expect(await far.briefly(ask)).toEqual(["timeout"])
            }
        }
        two.ovl(`${ATTACH} --expose 8000-8100 --expose 8100-8101/udp`)
        expect(one.ovl("endpoint ls")).toContain("host 8000-8100/tcp 8100-8101/udp")
        await two.stop()
        await two.resume()
        await expectOpen("tcp", [8000, 8100])
        await expectOpen("udp", [8100, 8101])
        expect(one.try("trace far two --port 8050").stderr).toContain("no program in two listens")
        expect(one.try("trace far two --port 8101").stderr).toContain("does not expose TCP port 8101")
        two.ovl("detach two")
        two.ovl(`${ATTACH} --expose all`)
        await expectOpen("tcp", PORTS)
        await expectOpen("udp", PORTS)
        expect(two.status()).toMatchObject({ health: "ok", kernel: { repairs: 0 } })
      }),
    120_000,
  )
})
