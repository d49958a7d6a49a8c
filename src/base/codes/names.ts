/** Error codes for the DNS records and forwarded zones of networks. */
import type { CodeTable } from "./row.ts"

export const NAME_CODES = {
  dns_name_invalid: {
    kinds: ["usage"],
    means: "A record or a zone is malformed, or does not fit its network.",
    causes: "A URL or a port, both `--to` and `--forward`, a server on loopback, or a network without a gateway.",
    remedy: "`ovl name add --help` shows the forms.",
  },
  name_not_found: {
    kinds: ["not_found"],
    means: "The network has no such record or zone.",
    causes: "A name of another network, or one that only a wildcard or a zone covers.",
    remedy: "`ovl name ls` lists the names.",
  },
  name_exists: {
    kinds: ["conflict"],
    means: "The network has this name, with other targets or servers.",
    causes: "A changed address, or a second `--to` in a command of its own.",
    remedy: "Remove that name first, or change it with `ovl apply`.",
  },
  name_hidden: {
    kinds: [],
    problem: "warning",
    means: "The name is stored, but clients get another answer for it.",
    causes: "A record such as `db` or `db.NETWORK` beside the workload `db`, or the domain `local` of mDNS.",
    remedy: "Choose another name, unless the record is to answer once that workload is gone.",
  },
  name_target_missing: {
    kinds: [],
    problem: "warning",
    means: "The record is stored, but one of its targets is no workload or service of the network at present.",
    causes: "The target does not exist yet, is mistyped, or is a domain name.",
    remedy: "Start the workload, or give an address.",
  },
  zone_unreachable: {
    kinds: [],
    problem: "warning",
    means: "The zone is stored, but workloads of its network cannot use its server.",
    causes: "No route leads to the server, or the network or its egress is closed.",
    remedy: "Add the route or the rule of the hint.",
  },
  zone_failing: {
    kinds: [],
    problem: "warning",
    means: "A server of a forwarded zone has failed a query of this node's workloads within the last minute.",
    causes: "The server is down, ignores the workload or sends the query back, or a route or a rule is missing.",
    remedy: "Repair the server, or follow the workload's packet to its port 53 with `ovl trace`.",
  },
  names_removed: {
    kinds: [],
    problem: "warning",
    means: "A network was removed with its records and zones.",
    causes: "`ovl network rm`.",
    remedy: "Add them again to a new network of this name.",
  },
} as const satisfies CodeTable
