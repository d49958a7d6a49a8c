/** Closed networks, their rules and their flows. */
import type { CodeTable } from "./row.ts"

export const RULE_CODES = {
  rule_not_found: {
    kinds: ["not_found"],
    means: "No rule has this id, or several ids begin with it.",
    causes: "A removed rule, or fewer than four digits of the id.",
    remedy: "`ovl rule ls` lists the rules.",
  },
  rule_invalid: {
    kinds: ["usage"],
    means: "A port of a rule is not valid.",
    causes: "A malformed value, a range that ends before it begins, or too many ports.",
    remedy: "Write N[-M][/tcp|udp] or icmp.",
  },
  rule_selects_nothing: {
    kinds: [],
    problem: "warning",
    means: "The rule is stored, but a selector of it matches nothing on the network at present.",
    causes: "The workload does not exist yet, or the selector is mistyped.",
    remedy: "Start the workload, or remove the rule with `ovl rule rm`.",
  },
  rule_missing: {
    kinds: ["failed"],
    means: "The network is closed, and no rule allows the connection.",
    causes: "The rule is missing, or is for other ports. Without --port, ping and trace need a rule for icmp.",
    remedy: "The hint has the `ovl rule add` that allows it.",
  },
  network_open: {
    kinds: [],
    problem: "warning",
    means: "The rule is stored, but its network is open, so everything passes there.",
    causes: "Rules take effect only in a closed network.",
    remedy: "`ovl network update NAME --closed`, when all rules are there.",
  },
  rules_refused: {
    kinds: ["failed", "unavailable"],
    means:
      "This node cannot write the tables of a network that is closed or records flows, so it attaches nothing there.",
    causes: "A missing module (nft_ct, nft_reject_inet), or no server has answered since a crash of the daemon.",
    remedy: "`ovl doctor` names what is missing. `ovl status` shows whether a server answers.",
  },
  network_not_closable: {
    kinds: ["usage"],
    means: "A network whose endpoints may use any address cannot be closed.",
    causes: "--closed with --allow-spoof or --subnet none. Rules know members by their addresses.",
    remedy: "Create a network without these options.",
  },
} as const satisfies CodeTable
