/** Error codes of `attach --wireguard`. */
import type { CodeTable } from "./row.ts"

export const WIREGUARD_CODES = {
  wireguard_differs: {
    kinds: ["conflict"],
    means: "The network has a WireGuard client of this name on this node, with another key or address.",
    causes: "A repeated `attach --wireguard` changes no address, and the key only with `--new-key`.",
    remedy: "Leave the option out, add `--new-key`, or detach the client first.",
  },
  wireguard_key_taken: {
    kinds: ["conflict"],
    means: "Another client of the network on this node has this public key, or the node itself.",
    causes: "`--public-key` with the key of another client, or with that under `[Peer]` in a client's file.",
    remedy: "Give each client a key of its own.",
  },
  wireguard_file_limited: {
    kinds: [],
    problem: "warning",
    means: "The file of a WireGuard client lacks a route, the search domain, IPv6, or a way to its name server.",
    causes: "A route contains `Endpoint`, the network's name is no host name, or `--mtu` or `--dns` does not fit.",
    remedy: "Follow the hint. The rest of the file works.",
  },
  wireguard_file_outdated: {
    kinds: [],
    problem: "warning",
    means: "The file on a WireGuard client's device differs from the one that it would get now.",
    causes: "A route that selects the client was added or removed, or the client has got other labels.",
    remedy: "Repeat `ovl attach --wireguard NAME`, and copy the changed lines. `--new-key` gives a whole new file.",
  },
  wireguard_full: {
    kinds: ["conflict"],
    means: "The network has as many WireGuard clients on this node as one node serves.",
    causes: "100 clients.",
    remedy: "Attach the client on another node.",
  },
  wireguard_failed: {
    kinds: ["failed"],
    problem: "error",
    means: "The node cannot set up the WireGuard device of a network's clients, or their routing.",
    causes:
      "Another program has taken the port, wireguard-go does not start or answer, or the node needs its key from a server.",
    remedy: "Remove the cause that the message names. The daemon retries every 10 seconds.",
  },
  wireguard_key_lost: {
    kinds: [],
    problem: "warning",
    means: "A WireGuard client cannot connect, because the node has another key than the client's file.",
    causes:
      "`wireguard-clients.json` was lost together with the device, and the store had no copy, as in a backup of 0.4.0.",
    remedy: "Repeat `ovl attach --wireguard NAME`, and copy `PublicKey` into the client's file.",
  },
  wireguard_endpoint_differs: {
    kinds: [],
    problem: "warning",
    means: "The files of WireGuard clients have another address or port of their node than a new file gets.",
    causes: "The node has another address, or `--public-address` has changed.",
    remedy: "Repeat `ovl attach --wireguard NAME`, and copy `Endpoint` into the client's file.",
  },
  wireguard_key_unsaved: {
    kinds: [],
    problem: "warning",
    means:
      "A backup has WireGuard clients without the key of their node. If that node's disk is lost, they need new files.",
    causes: "The backup was saved by 0.4.0, or before the node had sent its key to the store.",
    remedy: "Save a new backup while that node runs.",
  },
  wireguard_still_served: {
    kinds: ["unavailable"],
    problem: "warning",
    means:
      "A WireGuard client was removed from the cluster, but may still reach the workloads and routes of its own node.",
    causes: "The daemon of that node is stopped or reaches no server, or the node was removed.",
    remedy: "Start that daemon, switch the host off, or block the clients' UDP port in front of it.",
  },
} as const satisfies CodeTable
