/** From new machines to a cluster, and back, by the commands of docs/start/install.md. */
import { strict as assert } from "node:assert"
import { pageCommand } from "../../support/page-commands.ts"
import type { Scenario } from "../scenario.ts"
import { APP, apt, copyFile, everythingWorks, installPackage, noFailedUnit, WEB, withoutLoss } from "./steps.ts"

const typed = (start: string) => pageCommand("docs/start/install.md", start)

/** DHCP and DNS for the link, and a web server on an address behind the router. */
const ROUTER = `ip address add 203.0.113.10/32 dev lo
systemd-run busybox httpd -f -h /etc
systemd-run dnsmasq -k --no-resolv --local=/#/ --host-record=outside.example,203.0.113.10 --no-ping \
  --dhcp-authoritative --dhcp-range=192.168.1.0,static,2m --dhcp-option=option:T1,20 \
  --dhcp-host=52:54:00:00:01:51,192.168.1.51 --dhcp-host=52:54:00:00:01:52,192.168.1.52`

const LEFTOVERS = `set +e
find /etc /usr /var /run /sys/fs/cgroup -xdev '(' -name 'ovl*' -o -name '*-ovl*' -o -name _ovl -o -path /run/netns ')'
ip -o link | grep ovl; nft list ruleset | grep -i ovl; pgrep -a 'ovl|busybox'; true`

export const boot: Scenario = {
  name: "boot",
  from: null,
  leaves: "booted",
  checks: (site) => ({
    "Debian 12 boots without a failed unit": () => site.onHosts(noFailedUnit),
    "the hosts reach the outside by name": async () => {
      await site.router.sh(ROUTER)
      await site.onHosts((host) => host.until("curl -fsS outside.example/hostname"))
    },
  }),
}

export const install: Scenario = {
  name: "install",
  from: "booted",
  leaves: "cluster",
  checks: (site, { server, client } = site) => ({
    "apt install starts and enables nothing": () =>
      site.onHosts(async (host) => {
        await installPackage(host)
        assert.equal(await host.sh("systemctl show --value -p ActiveState,UnitFileState ovl"), "inactive\ndisabled")
      }),
    "ovl doctor finds the host fit": () => client.sh(typed("ovl doctor")),
    "ovl install serve": () => server.sh(typed("ovl install serve")),
    "ovl install join, which keeps no token": async () => {
      await server.sh(typed("ovl token create >"))
      await copyFile("token", server, client)
      await client.sh(`${typed("ovl install join 192.168.1.51 --token")}; [ ! -e /etc/ovl/join-token ]`)
    },
    "the first packet of a new workload arrives": async () => {
      await server.sh(`ovl network create red --subnet 10.65.10.0/24
        ovl run -d --network red --name web --ip ${WEB} --restart always -p 8080:8000 -e COLOUR=red --user www-data --workdir /etc \
          --memory 256m --cpus 1.5 --pids-limit 50 -- busybox httpd -f -p 8000`)
      await client.sh(`ovl run -d --network red --name app --ip ${APP} --restart unless-stopped -- sleep infinity
        ip netns exec ovl-app ping -c1 -W20 ${WEB}`)
    },
    "full-size frames, names, egress and a published port work": () => everythingWorks(site),
    "udev and systemd-networkd leave ovl's interfaces alone": () =>
      server.sh(`udevadm settle; for path in /sys/class/net/ovl*; do
        udevadm info $path | tee /dev/stderr | grep ID_NET_LINK_FILE=.*05-ovl.link
        networkctl list $(basename $path) | tee /dev/stderr | grep unmanaged
      done`),
  }),
}

export const remove: Scenario = {
  name: "remove",
  from: "cluster",
  checks: (site, { server, client } = site) => ({
    "apt remove stops the daemon, and no packet is lost": async () => {
      await server.sh("echo '# mine' >> /etc/ovl/config.yaml")
      await withoutLoss(site, () => apt(server, "docs/start/install.md", "apt remove"))
      await server.sh("! systemctl is-active ovl")
    },
    "journalctl -p warning shows the client's warnings, and nothing less": async () => {
      const shown = await client.until("journalctl -u ovl -p warning -o cat | grep .")
      assert.doesNotMatch(shown, /audit|is ready/)
    },
    "installed again, it has its data and settings": async () => {
      await installPackage(server)
      await server.sh("grep '# mine' /etc/ovl/config.yaml; systemctl start ovl")
      await everythingWorks(site)
    },
    "after ovl leave, the next boot is not degraded": async () => {
      await client.sh("ovl leave")
      await client.until("[ $(systemctl is-active ovl) = inactive ]")
      await client.reboot()
      await noFailedUnit(client)
      await client.sh("! systemctl is-enabled ovl")
    },
    "ovl uninstall prints no error": async () => {
      assert.doesNotMatch(await client.sh(typed("ovl uninstall")), /fail|error/i)
    },
    "apt purge leaves nothing, also of a running node": () =>
      site.onHosts(async (host) => {
        await apt(host, "docs/start/install.md", "apt purge")
        assert.equal(await host.sh(LEFTOVERS), "")
      }),
  }),
}
