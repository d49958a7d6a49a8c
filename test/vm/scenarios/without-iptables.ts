/** A kernel that lacks the modules of iptables and br_netfilter, as the cloud images of RHEL 10 do. */
import { strict as assert } from "node:assert"
import type { Scenario } from "../scenario.ts"
import { everythingWorks, withoutLoss } from "./steps.ts"

const MODULES =
  "$(find /lib/modules -name 'xt_*' -o -name 'nft_compat*' -o -name 'ip*_tables*' -o -name 'br_netfilter*')"
const HAS_NATIVE_RULES = "nft list table ip ovl-filter >/dev/null"
const HOST_IS_CLOSED = "if ip netns exec ovl-web ping -c1 -W5 172.18.0.1; then exit 1; fi"

export const withoutIptables: Scenario = {
  name: "without-iptables",
  from: "cluster",
  checks: (site, { server } = site) => ({
    "everything works after a boot without the modules, and the host is closed to workloads": async () => {
      await server.sh(`tar -cPf /root/modules.tar --remove-files ${MODULES}; depmod`)
      await server.reboot()
      await everythingWorks(site)
      await server.sh(`if iptables -A INPUT -m comment --comment test; then exit 1; fi; ${HAS_NATIVE_RULES}`)
      await server.sh(HOST_IS_CLOSED)
    },
    "ovl doctor names the modules and their packages": async () => {
      const report = await server.sh("ovl doctor --json || true")
      assert.match(report, /with xt_comment: [^"]*RHEL kernel-modules-extra/)
      assert.match(report, /with br_netfilter: on Debian linux-image/)
    },
    "the rules move to iptables once the modules are installed, without loss": async () => {
      await withoutLoss(site, async () => {
        await server.sh("tar -xPf /root/modules.tar; depmod")
        await server.until(`iptables -S OVL-INPUT && ! ${HAS_NATIVE_RULES}`)
      })
      await everythingWorks(site)
      await server.sh(HOST_IS_CLOSED)
    },
  }),
}
