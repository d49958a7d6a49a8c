/** What ovl shares with systemd: the tree of control groups, the interfaces that networkd sees, and Docker's socket. */
import { strict as assert } from "node:assert"
import type { Guest } from "../guest.ts"
import type { Scenario } from "../scenario.ts"
import { API, IN_MEDIA } from "./steps.ts"

const LIMIT_VALUES = "67108864\n50000 100000\n20"
/** Each workload sleeps for its own number of days, by which its process is found. */
const DAYS = { old: "100d", new: "200d", kept: "300d" }
type Workload = keyof typeof DAYS

const OPTIONS = "--network red --restart unless-stopped --memory 64m --cpus 0.5 --pids-limit 20"
const run = (host: Guest, name: Workload) => host.untilStarted(name, `${OPTIONS} -- sleep ${DAYS[name]}`)
const pidOf = (name: Workload) => `pgrep -fx '[^ ]*sleep ${DAYS[name]}'`
const groupOf = (name: Workload) => `sed -n s/^0:://p /proc/$(${pidOf(name)} || echo none)/cgroup`
const limitsOf = (name: Workload) => `cd /sys/fs/cgroup$(${groupOf(name)}); cat memory.max cpu.max pids.max`
const SCOPES = "systemctl list-units --all --no-legend --plain 'ovl-*.scope' | cut -d' ' -f1"
/** Several times the daemon's pause between two attempts to connect. */
const DOCKER_STATE_LATER = "sleep 15; systemctl show --value -p ActiveState docker.service"

const cgroupChecks = (host: Guest) => ({
  "a workload with limits outlives the upgrade from the released build": async () => {
    await host.sh(`${IN_MEDIA}/released; ./ovl install serve`)
    await host.sh("ovl network create red")
    await run(host, "old")
    const before = await host.until(pidOf("old"))
    await host.sh(`${IN_MEDIA}; ./ovl install`)
    assert.equal(await host.sh(`${pidOf("old")}; ${limitsOf("old")}`), `${before}\n${LIMIT_VALUES}`)
  },
  "a new one is in a delegated scope, in the slice of the service": async () => {
    await run(host, "new")
    const group = await host.until(groupOf("new"))
    const scope = await host.sh(`${SCOPES} | grep ^ovl-new-`)
    assert.equal(group, `/system.slice/${scope}/workload`)
    assert.equal(await host.sh(`systemctl show --value -p Delegate ${scope}`), "yes")
  },
  "it keeps its process and limits over daemon-reload, a stop and a start of the service": async () => {
    const before = await host.sh(pidOf("new"))
    await host.sh("systemctl daemon-reload; systemctl stop ovl")
    assert.equal(await host.sh(limitsOf("new")), LIMIT_VALUES)
    await host.sh("systemctl start ovl")
    assert.equal(await host.sh(`${pidOf("new")}; ${limitsOf("new")}`), `${before}\n${LIMIT_VALUES}`)
  },
  "removing both leaves neither a scope nor a group below the root": async () => {
    await host.sh("ovl rm --force old new")
    await host.until(`[ -z "$(${SCOPES})" ] && [ ! -e /sys/fs/cgroup/ovl ]`)
  },
})

const networkdChecks = (host: Guest) => ({
  "a .network file for all Ethernet devices takes another program's tap device, and none of a guest": async () => {
    await host.sh(`mkdir -p /run/systemd/network
      printf '[Match]\\nType=ether\\n[Network]\\nDHCP=yes\\n' > /run/systemd/network/90-all.network
      networkctl reload; ovl attach --network red --tap vm1; ip tuntap add other mode tap`)
    await host.until("journalctl -u systemd-networkd -o cat | grep '^other: .*90-all'")
    for (const device of ["vm1", "'ovlt*'"]) await host.until(`networkctl list ${device} | grep unmanaged`)
    assert.doesNotMatch(await host.sh("journalctl -u systemd-networkd -o cat"), /^(vm1|ovl.*): .*90-all/m)
    assert.doesNotMatch(await host.until(`${API}/api/v1/status`), /guest_mac_wrong/)
  },
})

const dockerChecks = (host: Guest) => ({
  "the daemon does not start a Docker that is started on demand": async () => {
    await host.sh("systemctl start docker.socket")
    await host.until("test -S /run/docker/plugins/ovl.sock")
    assert.equal(await host.sh(DOCKER_STATE_LATER), "inactive")
  },
  "Docker gets the networks once a client has started it": () =>
    host.until("curl -fsS --unix-socket /run/docker.sock http://docker/networks/red"),
  "after systemctl stop docker, neither the daemon nor doctor starts it": async () => {
    await host.sh("systemctl stop docker; systemctl is-active docker.socket")
    assert.match(await host.sh("command ovl doctor -v || true"), /ovl does not start it/)
    assert.equal(await host.sh(DOCKER_STATE_LATER), "inactive")
  },
})

export const systemd: Scenario = {
  name: "systemd",
  from: "booted",
  checks: (site, { server } = site) => ({
    ...cgroupChecks(server),
    ...networkdChecks(server),
    ...dockerChecks(server),
    "a workload with limits is back after a reboot, in the slice that a drop-in names": async () => {
      await run(server, "kept")
      await server.sh(`mkdir /etc/systemd/system/ovl.service.d
        printf '[Service]\\nSlice=ovl.slice\\n' > /etc/systemd/system/ovl.service.d/slice.conf`)
      await server.reboot()
      assert.equal(await server.until(limitsOf("kept")), LIMIT_VALUES)
      assert.match(await server.sh(groupOf("kept")), /^\/ovl\.slice\/ovl-kept-/)
    },
  }),
}
