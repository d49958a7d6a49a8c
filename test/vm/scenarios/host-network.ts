/** Other programs that manage the hosts' interfaces and firewalls. */
import { strict as assert } from "node:assert"
import { pageCommand } from "../../support/page-commands.ts"
import type { Guest } from "../guest.ts"
import type { Scenario } from "../scenario.ts"
import { everythingWorks, withoutLoss } from "./steps.ts"

const STOP_NETWORKD = "systemctl disable --now systemd-networkd.socket systemd-networkd; ip -4 address flush eth0"
const IFUPDOWN =
  "printf 'auto eth0\\niface eth0 inet dhcp\\n' > /etc/network/interfaces.d/eth0; ifup eth0 > /dev/null 2>&1"
const NETWORK_MANAGER = `systemctl start NetworkManager
nmcli connection add type ethernet ifname eth0 con-name wired ipv6.method ignore; nmcli connection up wired`

/** Drops what it does not know, with rules that iptables-save cannot print. */
const NFTABLES = `flush ruleset
table inet filter {
  chain input {
    type filter hook input priority filter; policy drop
    ct state established,related accept
    iif lo accept
    tcp dport 8300 accept
    udp dport 4789 accept
  }
}
table ip nat {
  chain POSTROUTING {
    type nat hook postrouting priority srcnat
    ip saddr 198.51.100.0/24 masquerade
  }
}`

/** Waits until the router has extended the host's lease. */
async function renewal(router: Guest, host: Guest): Promise<void> {
  const lease = `grep -F ' ${host.address} ' /var/lib/misc/dnsmasq.leases`
  await router.until(`${lease} | grep -vF '${await router.until(lease)}'`)
}

export const dhcp: Scenario = {
  name: "dhcp",
  from: "cluster",
  checks: (site, { server, client, router } = site) => ({
    "ifupdown takes over the server's interface, NetworkManager the client's": async () => {
      await Promise.all([server.sh(`${STOP_NETWORKD}; ${IFUPDOWN}`), client.sh(`${STOP_NETWORKD}; ${NETWORK_MANAGER}`)])
      await everythingWorks(site)
    },
    "NetworkManager leaves ovl's interfaces alone": async () => {
      assert.equal(await client.sh("nmcli -g DEVICE,STATE device | grep ^ovl | cut -d: -f2 | sort -u"), "unmanaged")
    },
    "both renew their leases, and no packet is lost": () =>
      withoutLoss(site, () => site.onHosts((host) => renewal(router, host))),
    "both take new leases, and everything works again": async () => {
      await server.sh("ifdown eth0; ifup eth0 > /dev/null 2>&1")
      await client.sh("nmcli connection down wired; nmcli connection up wired")
      await everythingWorks(site)
    },
    "a running workload resolves names after /etc/resolv.conf was replaced": async () => {
      await client.sh("grep NetworkManager /etc/resolv.conf")
      await client.until("nsenter -m -n -t $(pgrep -f '^sleep infinity') getent hosts web outside.example")
    },
  }),
}

export const firewalls: Scenario = {
  name: "firewalls",
  from: "cluster",
  checks: (site) => ({
    "nftables.service replaces all rules, and everything works again": async () => {
      await site.onHosts((host) => host.sh(`echo '${NFTABLES}' > /etc/nftables.conf; systemctl start nftables`))
      await everythingWorks(site)
    },
    "a restarted daemon keeps the native rules and doubles none of its own": async () => {
      // Elements with a timeout record the traffic of the last seconds.
      const rules = "nft --stateless list ruleset | grep -vE ' timeout [0-9]+s(,| })$' | sort"
      const before = await site.server.sh(rules)
      assert.match(before, /198\.51\.100\.0\/24 masquerade/)
      assert.equal(await site.server.sh(`systemctl restart ovl; ${rules}`), before)
    },
    "everything works behind ufw with its default policies": async () => {
      const allow = pageCommand("docs/start/install.md", "ufw allow")
      await site.onHosts((host) => host.sh(`systemctl stop nftables; ${allow}; ufw --force enable`))
      await everythingWorks(site)
    },
    "and after ufw reload": async () => {
      await site.onHosts((host) => host.sh("ufw reload"))
      await everythingWorks(site)
    },
  }),
}
