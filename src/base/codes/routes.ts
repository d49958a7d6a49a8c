/** Error codes for the routes of networks. */
import type { CodeTable } from "./row.ts"

export const ROUTE_CODES = {
  route_not_found: {
    kinds: ["not_found"],
    means: "No route has this id, or several ids begin with it.",
    causes: "A removed route, or fewer than four digits of the id.",
    remedy: "`ovl route ls` lists the routes.",
  },
  route_exists: {
    kinds: ["conflict"],
    means: "The network has a route with this destination and selector, by another router.",
    causes: "A second `--node` was given in a command of its own.",
    remedy: "Remove that route first, or change it with `ovl apply`.",
  },
  router_unsafe: {
    kinds: ["conflict"],
    means: "A workload would route between a secure and an unencrypted network, or between two whose subnets overlap.",
    causes: "The workload of `--via` is on both, or is being started or connected there.",
    remedy: "Use two secure or two unencrypted networks, with different subnets.",
  },
  route_down: {
    kinds: [],
    problem: "warning",
    means: "A route carries nothing. Its packets are refused, and take no other path.",
    causes:
      "Its workload does not run or does not forward, or its node has failed, was removed or does not reach the destination.",
    remedy: "`ovl route ls` has the reason.",
  },
  route_blocked: {
    kinds: [],
    problem: "error",
    means: "A probe from a route's router does not pass this host to the destination's interface. The route is down.",
    causes: "A firewall drops forwarded packets, forwarding is off, or a routing rule leads elsewhere.",
    remedy: "Follow the hint, which names the rule or setting if ovl has found it. The route returns by itself.",
  },
  route_unanswered: {
    kinds: [],
    problem: "warning",
    means: "Servers behind a route that answered before ignore new connections, and nothing else there answers.",
    causes: "The LAN or those servers have failed, or something drops the replies.",
    remedy: "Check the LAN. With `--route-probe`, ovl probes a server there, and a standby takes over.",
  },
  route_no_standby: {
    kinds: [],
    problem: "warning",
    means: "A route has several nodes, but may not move when the active one fails.",
    causes:
      "Another node was removed or does not reach the destination, or the cluster has no leader without the active one.",
    remedy: "Connect that node, or use three servers.",
  },
  endpoint_of_route: {
    kinds: ["conflict"],
    means: "The endpoint is the router that ovl runs for routes with `--node`.",
    causes: "`ovl detach`, `network connect` or `network disconnect` with its name.",
    remedy: "It is removed with the last of its routes: `ovl route rm`.",
  },
  route_selects_nothing: {
    kinds: [],
    problem: "warning",
    means: "The route is stored, but its `--from` matches no workload at present.",
    causes: "The workload does not exist yet, or the selector is mistyped.",
    remedy: "Start the workload, or remove the route with `ovl route rm`.",
  },
  route_by_default_gateway: {
    kinds: [],
    problem: "warning",
    means: "A route's destination is private, and its node would send the packets to its default gateway.",
    causes: "`--node` names a host outside that LAN. In a cloud or with several VLANs, the gateway may lead there.",
    remedy: "Name a node in that LAN, unless the gateway leads there.",
  },
  routes_removed: {
    kinds: [],
    problem: "warning",
    means: "A network was removed with its routes.",
    causes: "`ovl network rm`.",
    remedy: "Add them again to a new network of this name.",
  },
} as const satisfies CodeTable
