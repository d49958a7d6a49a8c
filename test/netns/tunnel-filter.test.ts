/** The tunnel's filter on the real kernel. A veth pair stands in for WireGuard: the rules match the device's name. */
import { beforeAll, expect, spyOn, test } from "bun:test"
import { constants } from "node:os"
import { ensureContainment } from "../../src/kernel/tunnel/containment.ts"
import { LinuxError } from "../../src/linux/errno.ts"
import { NetfilterSocket } from "../../src/netlink/nfnetlink.ts"
import { isDropped } from "../support/datagrams.ts"
import { describeAsRoot } from "../support/needs.ts"
import { hostsOfGroup, type TestHost } from "../support/host.ts"

const HOST = { tunnel: "247.110.0.1", lan: "10.9.0.1" }
/** A node behind NAT accepts a peer's underlay address from the tunnel too. */
const PEER = { tunnel: "247.110.0.2", underlay: "192.168.1.52" }
const NEIGHBOUR = "10.9.0.2"

describeAsRoot("the tunnel's filter", () => {
  const startHost = hostsOfGroup()
  let host: TestHost
  let peer: TestHost
  let lan: TestHost

  const contain = () => host.enter(ensureContainment)

  beforeAll(async () => {
    host = await startHost("host")
    peer = await startHost("peer")
    lan = await startHost("lan")
    host.connect("ovl-wg", peer, "eth0")
    host.connect("lan0", lan, "eth0")
    host.sh(
      `set -e; ip addr add ${HOST.tunnel}/16 dev ovl-wg; ip addr add ${HOST.lan}/24 dev lan0
      ip route add ${PEER.underlay} dev ovl-wg; sysctl -qw net.ipv4.ip_forward=1`,
    )
    peer.sh(
      `set -e; ip addr add ${PEER.tunnel}/16 dev eth0; ip addr add ${PEER.underlay}/32 dev eth0
      ip route add default via ${HOST.tunnel}`,
    )
    lan.sh(`set -e; ip addr add ${NEIGHBOUR}/24 dev eth0; ip route add default via ${HOST.lan}`)
  })

  function isFiltered(from: TestHost, source: string, to: TestHost, destination: string): Promise<boolean> {
    contain()
    const gateway = from === peer ? HOST.tunnel : HOST.lan
    return isDropped({ from, source, gateway, to, destination }, () => host.run("nft delete table inet ovl-wg"))
  }

  test.each([
    [PEER.tunnel, HOST.tunnel],
    [PEER.tunnel, HOST.lan],
    [PEER.underlay, HOST.lan],
  ])("a peer reaches no other service of the host: from %s to %s", async (source, address) => {
    expect(await isFiltered(peer, source, host, address)).toBe(true)
  })

  test.each([PEER.tunnel, PEER.underlay])("a peer reaches no other interface: from %s", async (source) => {
    expect(await isFiltered(peer, source, lan, NEIGHBOUR)).toBe(true)
  })

  test("a neighbour of the host is not routed into the tunnel", async () => {
    expect(await isFiltered(lan, NEIGHBOUR, peer, PEER.tunnel)).toBe(true)
  })

  test("a kernel that cannot have the filter gets no tunnel", () => {
    using _ = spyOn(NetfilterSocket, "use").mockImplementation(() => {
      throw new LinuxError("nf_tables", constants.errno.EAFNOSUPPORT)
    })
    expect(contain).toThrow("cannot create nf_tables inet ovl-wg: not supported by this kernel")
  })
})
