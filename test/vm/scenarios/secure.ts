/** Encrypted networks with the kernel's own WireGuard. Every frame on the link is searched for the workloads' payload. */
import { strict as assert } from "node:assert"
import type { Scenario } from "../scenario.ts"
import type { Site } from "../site.ts"
import { API, DAEMON_PID, healthy, WEB, withoutLoss } from "./steps.ts"

const SECRET = "not-on-the-wire"
const MARKED_PING = `ping -p ${Buffer.from(SECRET).toString("hex")}`
/** Addresses of the workloads `left` on the server and `right` on the client. */
const LEFT = "10.65.20.2"
const RIGHT = "10.65.20.3"

/** Sends the secret all the time, and from its first moment after a reboot. */
function sender(name: string, address: string, target: string): string {
  return `ovl run -d --network vault --name ${name} --ip ${address} --restart always -- ${MARKED_PING} -q -i 0.2 ${target}`
}

/** Makes checks that pass if full-size frames arrive after their action, and no frame so far has had the secret. */
function sealedChecks({ link, client }: Site) {
  const plainFrames = link.countFramesWith(SECRET)
  return (action: () => Promise<unknown>) => async () => {
    await action()
    await client.until(`ip netns exec ovl-right ${MARKED_PING} -c1 -W5 -Mdo -s1362 ${LEFT}`)
    assert.equal(plainFrames(), 0, `${plainFrames()} frames had the payload in plain`)
  }
}

export const secure: Scenario = {
  name: "secure",
  from: "cluster",
  checks: (site, { server, client, link } = site, sealed = sealedChecks(site)) => ({
    "a secure network uses the kernel's WireGuard, with no frame in plain": sealed(async () => {
      await healthy(site)
      await server.sh(`ovl network create vault --secure --subnet 10.65.20.0/24; ${sender("left", LEFT, RIGHT)}`)
      await client.sh(`${sender("right", RIGHT, LEFT)}; ip link show type wireguard | grep ovl-wg`)
    }),
    "none in plain and none lost during kill -9": sealed(() => {
      const kill = () => client.sh(`kill -9 $(${DAEMON_PID})`).then(() => healthy(site))
      return withoutLoss(site, kill, { from: "right", to: LEFT })
    }),
    "none in plain and none lost while both keys change": sealed(async () => {
      const keys = () => site.onHosts((host) => host.sh("wg show ovl-wg public-key"))
      const before = await keys()
      await withoutLoss(site, () => server.until("ovl node rotate-key --all"), { from: "right", to: LEFT })
      assert.equal(new Set([...before, ...(await keys())]).size, 4)
    }),
    "none after the device is deleted": sealed(() => site.onHosts((host) => host.sh("ip link del ovl-wg"))),
    "none after the firewall is flushed": sealed(async () => {
      await site.onHosts((host) => host.sh("nft flush ruleset"))
      await site.onHosts((host) => host.until("nft list table inet ovl-wg"))
    }),
    "none without daemon, firewall, device and routes": sealed(() =>
      client.sh(`systemctl stop ovl; nft flush ruleset; ip link del ovl-wg; ip route flush table all type unreachable
        ip netns exec ovl-right ${MARKED_PING} -c3 -W1 ${LEFT} | grep '3 packets transmitted, 0 received'
        systemctl start ovl`),
    ),
    "none while both reboot, although an attached host sends before its daemon starts": sealed(async () => {
      await client.until("ovl status")
      await client.sh(`ovl attach --network vault --host; mkdir -p /etc/systemd/system/ovl.service.d
        printf '[Service]\\nExecStartPre=-${MARKED_PING} -c2 -W1 ${LEFT}\\n' > /etc/systemd/system/ovl.service.d/ping.conf`)
      await site.onHosts((host) => host.reboot())
      await client.until("journalctl -b -u ovl | grep '2 packets transmitted, 0 received'")
    }),
    "the same search finds the payload of a network that is not secure": async () => {
      const plainFrames = link.countFramesWith(SECRET)
      await client.until(`ip netns exec ovl-app ${MARKED_PING} -c1 -W5 ${WEB}`)
      assert(plainFrames() > 0)
    },
  }),
}

/** The client's machine as a router that changes ports, and keeps the nodes behind it apart. */
const NAT_ROUTER = `ovl leave; while systemctl -q is-active ovl; do sleep 1; done
sysctl -qw net.ipv4.ip_forward=1
iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE --random-fully
iptables -A FORWARD -i home+ -o home+ -j DROP`

/** Starts the node `homeN` in namespaces behind that router. */
function startHome(n: number, join: string): string {
  return `ip netns add home${n}; ip link add home${n} up type veth peer eth0 netns home${n}
    ip address add 10.0.${n}.1/24 dev home${n}
    ip netns exec home${n} unshare --mount sh -ec 'mount -t tmpfs run /run
      ip link set lo up; ip link set eth0 up; ip address add 10.0.${n}.2/24 dev eth0; ip route add default via 10.0.${n}.1
      exec ${join} --name home${n} --data-dir /var/lib/home${n}' &> home${n}.log &
    echo $! > home${n}.pid`
}

const atHome = (n: number) => `nsenter -m -n -t $(cat home${n}.pid)`

export const nat: Scenario = {
  name: "nat",
  from: "cluster",
  checks: (site, { server, client, link } = site) => ({
    "two nodes join from behind a NAT": async () => {
      await healthy(site)
      const [token] = await Promise.all([server.sh("ovl token create 2> /dev/null"), client.sh(NAT_ROUTER)])
      for (const n of [1, 2]) {
        await client.sh(startHome(n, `ovl join ${server.address} --token ${token}`))
        await client.until(`cat home${n}.log; grep -q 'is ready' home${n}.log`)
        await client.untilStarted(`at-${n}`, `--network red --ip 10.65.10.10${n}`, atHome(n))
      }
    },
    "they reach the server, and each other through its relay, with no frame in plain": async () => {
      const plainFrames = link.countFramesWith(SECRET)
      for (const target of [WEB, "10.65.10.102"])
        await client.until(`${atHome(1)} ip netns exec ovl-at-1 ${MARKED_PING} -c1 -W5 -Mdo -s1362 ${target}`)
      await client.until(`${atHome(1)} ${API}/metrics | grep -F 'ovl_tunnel_peers{path="relay"} 1'`)
      assert.equal(plainFrames(), 0)
    },
  }),
}
