/** `attach --wireguard` on the kernel's WireGuard at both ends. The router's machine is the laptop. */
import { strict as assert } from "node:assert"
import type { Scenario } from "../scenario.ts"
import { copyFile, healthy, WEB } from "./steps.ts"

const LAPTOP = "10.65.10.77"
const REACHES_WEB = `ping -c1 -W5 -Mdo -s1392 ${WEB}`
/** The image has no resolvconf(8), to which wg-quick hands the line `DNS`. */
const RESOLVCONF = `printf '#!/bin/sh\\ncat > /run/wireguard-dns\\n' > /usr/local/bin/resolvconf; chmod +x /usr/local/bin/resolvconf`

export const wireguard: Scenario = {
  name: "wireguard",
  from: "cluster",
  checks: (site, { server, client, router: laptop } = site) => ({
    "the kernel's wg-quick takes the file unchanged": async () => {
      await healthy(site)
      await client.sh(`umask 077; ovl attach --network red --wireguard laptop --ip ${LAPTOP} > red.conf`)
      await client.sh("ip -all netns exec ip link show type wireguard | grep ovlw")
      await copyFile("red.conf", client, laptop)
      await laptop.sh(`${RESOLVCONF}; wg-quick up ./red.conf; ip link show type wireguard | grep red`)
      await laptop.until(REACHES_WEB)
    },
    "the client resolves names, a member reaches it, and its handshake is listed": async () => {
      await laptop.until(
        `busybox nslookup -type=a web.red $(awk '/^nameserver/ { print $2; exit }' /run/wireguard-dns) | grep ${WEB}`,
      )
      await server.until(`ip netns exec ovl-web ping -c1 -W5 ${LAPTOP}`)
      await server.until("command ovl endpoint ls | grep -E '^laptop .* (just now|ago)$'")
    },
    "the same file holds after a reboot of the node": async () => {
      await client.reboot()
      await laptop.until(REACHES_WEB)
    },
    "detach ends the access, and frees the port": async () => {
      await healthy(site)
      await client.sh("ovl detach laptop")
      assert.equal(await client.sh("ss -Hlun sport = :51820"), "")
      await laptop.sh(`if ${REACHES_WEB}; then exit 1; fi`)
    },
  }),
}
