/** What others do to the underlay and to a host's firewall. */
import { anyName, type Chore } from "../chore.ts"
import { isBlocked, isReady, members, named } from "../model.ts"

/** The switch drops UDP port 4789 between two hosts. */
const block: Chore = {
  command: "block-vxlan",
  weight: 1.5,
  draw: (random, model) => [anyName(random, members(model))],
  possible: ({ model, host, operands: [other] }) =>
    model.blocked.length === 0 && isReady(model, host) && other !== host.name && !!named(members(model), other),
  apply: ({ model, host, operands: [other = ""] }) => void model.blocked.push([host.name, other]),
  async perform(site, { host, operands: [other = ""] }) {
    const pair = `{ ${site.node(host.name).address}, ${site.node(other).address} }`
    const rule = `ip saddr ${pair} ip daddr ${pair} udp dport 4789 drop`
    const table = `table bridge blocked { chain forward { type filter hook forward priority 0; ${rule}; }; }`
    return site.cluster.underlay.try(["nft", table])
  },
}

const unblock: Chore = {
  command: "unblock-vxlan",
  weight: 8,
  draw: (random, model) => [anyName(random, model.hosts)],
  possible: ({ model, host, operands: [other = ""] }) => isBlocked(model, host.name, other),
  apply({ model }) {
    model.blocked = []
  },
  isAsynchronous: true,
  perform: async (site) => site.cluster.underlay.try("nft delete table bridge blocked"),
}

/** As the reload of a firewall does. The daemon restores its rules; Docker does not. */
const flushFirewall: Chore = {
  command: "nft flush ruleset",
  weight: 1,
  possible: ({ model, host }) => isReady(model, host) && !host.hasDocker,
  isAsynchronous: true,
}

export const FAULT_CHORES = [block, unblock, flushFirewall]
