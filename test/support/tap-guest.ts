/**
 * A guest that costs no boot: a namespace whose `eth0` is joined to a tap device by a process that copies frames, as a
 * hypervisor does. ISC's dhclient and the kernel configure it.
 */
import { bareIp } from "../../src/model/addresses/ip.ts"
import type { EndpointView } from "../../src/model/endpoints/endpoint.ts"
import type { Background, TestHost } from "./host.ts"

/** Opens the tap devices of its two arguments. */
const COPY_FRAMES = `
import contextlib, fcntl, os, select, struct, sys
TUNSETIFF, IFF_TAP_NO_PI = 0x400454CA, 0x1002
taps = [os.open("/dev/net/tun", os.O_RDWR) for _ in range(2)]
for fd, name in zip(taps, sys.argv[1:]): fcntl.ioctl(fd, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP_NO_PI))
print("open", flush=True)
while True:
    for fd in select.select(taps, [], [])[0]:
        frame = os.read(fd, 65536)
        with contextlib.suppress(OSError): os.write(sum(taps) - fd, frame)`

/** Arguments: offloads of the receiver, bytes, then device, MAC and address of sender and receiver. */
const SEND_SEGMENT = `
import fcntl, os, select, socket, struct, sys
TUNSETIFF, TUNSETOFFLOAD, IFF_TAP_NO_PI_VNET_HDR = 0x400454CA, 0x400454D0, 0x5002
NEEDS_CSUM, GSO_TCPV4, VNET_BYTES, HEADER_BYTES = 1, 1, 10, 54
offloads, size = map(int, sys.argv[1:3])
def guest(name, mac, address):
    fd = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(fd, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP_NO_PI_VNET_HDR))
    fcntl.ioctl(fd, TUNSETOFFLOAD, offloads)
    return fd, bytes.fromhex(mac.replace(":", "")), socket.inet_aton(address)
(sender, from_mac, from_ip), (receiver, to_mac, to_ip) = guest(*sys.argv[3:6]), guest(*sys.argv[6:9])
ip = bytearray(struct.pack("!BBHIBBH", 0x45, 0, 40 + size, 0, 64, 6, 0) + from_ip + to_ip)
ip[10:12] = (-int.from_bytes(ip, "big") % 0xFFFF).to_bytes(2, "big")
tcp = struct.pack("!HHIIBBHI", 1000, 1000, 1, 1, 0x50, 0x10, 1000, 0)
vnet = struct.pack("BBHHHH", NEEDS_CSUM, GSO_TCPV4, HEADER_BYTES, 1000, 34, 16)
ethernet = to_mac + from_mac + bytes([8, 0])
while True:
    # A device that was just opened drops frames for a moment.
    os.write(sender, vnet + ethernet + ip + tcp + bytes(size))
    frame = os.read(receiver, 70000) if select.select([receiver], [], [], 0.1)[0] else b""
    # The sender's tap namespace has the same MAC, and may report its multicast groups at this moment.
    if frame[VNET_BYTES:].startswith(ethernet): break
print(len(frame) - VNET_BYTES - HEADER_BYTES, frame[0] & NEEDS_CSUM)`
const TUN_F_CSUM_TSO4 = 3

/**
 * Sends TCP data with an MSS of 1,000 and no checksum in one frame, as virtio-net does, between two endpoints that are
 * named like their devices. Describes the first frame that arrives.
 */
export function sendSegment(machine: TestHost, ends: EndpointView[], sent: { bytes: number; offloads: boolean }) {
  const guests = ends.flatMap(({ name, mac, ip }) => [name, mac, bareIp(ip!)])
  const args = [`${sent.offloads ? TUN_F_CSUM_TSO4 : 0}`, `${sent.bytes}`, ...guests]
  const [bytes, needsChecksum] = machine
    .run(["python3", "-Sc", SEND_SEGMENT, ...args])
    .split(" ")
    .map(Number)
  return { bytes, hasChecksum: !needsChecksum }
}

/** dhclient's own script would change files of the machine. */
const PRINT_LEASE = "/usr/bin/env"

interface Device {
  tap: string
  mac: string
}

export class TapGuest {
  readonly #hypervisors: Background[] = []

  private constructor(
    private readonly machine: TestHost,
    private readonly name: string,
  ) {}

  static async start(machine: TestHost, device: Device): Promise<TapGuest> {
    const guest = new TapGuest(machine, `in-${device.tap}`)
    machine.run(`ip netns add ${guest.name}`)
    await guest.plug(device)
    return guest
  }

  /** Adds the next ethN. */
  async plug({ tap, mac }: Device): Promise<void> {
    const name = `in-${tap}`
    const ifname = `eth${this.#hypervisors.length}`
    const hypervisor = this.machine.start(["python3", "-Sc", COPY_FRAMES, tap, name])
    this.#hypervisors.push(hypervisor)
    await hypervisor.waitForOutput("open")
    this.machine.run(`ip link set ${name} netns ${this.name}`)
    this.sh(`sysctl -qw net.ipv6.conf.${name}.accept_dad=0; ip link set ${name} name ${ifname} address ${mac} up`)
  }

  sh(script: string): string {
    return this.machine.run(["ip", "netns", "exec", this.name, "sh", "-ec", script]).trim()
  }

  start(command: string): Background {
    return this.machine.start(`ip netns exec ${this.name} ${command}`)
  }

  /**
   * Applies address and default route of a lease. Returns its options as dhclient-script(8) names them, without `new_`.
   */
  async lease(family: 4 | 6): Promise<Record<string, string>> {
    const client = this.start(`dhclient -${family} -d --no-pid -lf /run/${this.name}.${family} -sf ${PRINT_LEASE} eth0`)
    await client.waitForOutput(/^reason=(BOUND|REBOOT)/m).finally(() => client.signal("SIGKILL"))
    const { stdout } = await client.ended
    const lease = Object.fromEntries([...stdout.matchAll(/^new_(\w+)=(.*)$/gm)].map(([, key, value]) => [key!, value!]))
    if (family === 6) this.sh(`ip addr add ${lease.ip6_address} dev eth0 nodad`)
    else
      this.sh(
        `ip link set eth0 mtu ${lease.interface_mtu}; ip addr add ${lease.ip_address}/${lease.subnet_mask} dev eth0`,
      )
    if (lease.routers) this.sh(`ip route add default via ${lease.routers}`)
    return lease
  }

  async stop(): Promise<void> {
    for (const hypervisor of this.#hypervisors) {
      if (hypervisor.running) hypervisor.signal("SIGKILL")
      await hypervisor.ended
    }
    this.machine.run(`ip netns del ${this.name}`)
  }
}
