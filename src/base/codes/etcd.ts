/** Error and problem codes of a cluster whose store is in etcd. */
import type { CodeTable } from "./row.ts"

const RESTORE =
  "Run `ovl backup save --stale FILE` on the server that reports this with the highest index, stop all servers, and move `node.json` and `store` out of their data directories. Run `ovl serve --restore FILE --store URL` on that server, and `ovl join --server --store URL` on the others."

export const ETCD_CODES = {
  etcd_unreachable: {
    kinds: ["unavailable"],
    problem: "error",
    means: "No address of etcd answers in time. Changes and consistent reads fail; traffic continues.",
    causes:
      "etcd is down or overloaded, a firewall, a wrong address or that of a learner, or a TLS handshake that fails.",
    remedy: "Run `etcdctl endpoint health` on this host, with the same addresses and certificates.",
  },
  etcd_no_quorum: {
    kinds: ["unavailable"],
    problem: "error",
    means: "etcd answers, but has no leader. Changes and consistent reads fail; traffic continues.",
    causes: "Half or more of etcd's members are down or cut off.",
    remedy: "Start the missing etcd members; `etcdctl endpoint status` shows them.",
  },
  etcd_refused: {
    kinds: ["failed"],
    problem: "error",
    means: "etcd refuses a request of this server.",
    causes:
      "A wrong password, a role without `readwrite` on the prefix, a disabled JSON gateway, or a client certificate with a common name while authentication is on.",
    remedy: "Correct what the message names.",
  },
  etcd_slow: {
    kinds: [],
    problem: "warning",
    means: "Three requests in a row took etcd 200 ms or more.",
    causes: "A slow disk or network of etcd, or its other users.",
    remedy: "Check `etcd_disk_wal_fsync_duration_seconds` in etcd's metrics, and the round-trip time to it.",
  },
  etcd_full: {
    kinds: ["unavailable"],
    problem: "error",
    means: "etcd has reached its quota and refuses every change, deletions too. Reads and traffic continue.",
    causes: "Its history is not compacted, or the quota is too small.",
    remedy: "Run `etcdctl compact REVISION`, `etcdctl defrag --cluster` and `etcdctl alarm disarm`.",
  },
  etcd_space_low: {
    kinds: [],
    problem: "warning",
    means: "etcd's database has reached 80 % of its quota, or its size is unknown.",
    causes: "Its history is not compacted, the quota is too small, or a proxy hides `/metrics`.",
    remedy: "Run `etcdctl compact REVISION` and `etcdctl defrag --cluster`, or raise etcd's `quota-backend-bytes`.",
  },
  etcd_not_compacted: {
    kinds: [],
    problem: "warning",
    means:
      "etcd uses a quarter of its quota, and its history was never compacted, or not for two hours. Or it refuses `--store-compact`.",
    causes:
      "By default etcd keeps every revision, until it is full. With authentication, only the role root may compact since 3.5.28 and 3.6.9.",
    remedy:
      "Set etcd's `auto-compaction-mode` to `periodic` and `auto-compaction-retention` to `1h`. Without authentication, `--store-compact 1h` on ovl's servers does the same.",
  },
  etcd_behind: {
    kinds: [],
    problem: "warning",
    means: "etcd no longer has the records that this server needs, so the server loads a snapshot.",
    causes: "The server was stopped or cut off for long, or its store is empty.",
    remedy: "Wait until it has caught up.",
  },
  etcd_rewound: {
    kinds: ["unavailable"],
    problem: "error",
    means: "etcd lacks changes that this server has applied. The server keeps its copy and writes nothing.",
    causes: "etcd was restored from an older backup.",
    remedy: RESTORE,
  },
  etcd_changes_lost: {
    kinds: [],
    problem: "warning",
    means:
      "The cluster continues without changes that this node has seen. Nodes report their endpoints again. They also close the networks again that had opened.",
    causes: "etcd was restored from an older backup, and a server without the later changes became the leader.",
    remedy:
      "If a server reports `etcd_rewound`, it has the changes: follow its hint. Otherwise repeat the changes to keys, rules, services, tokens and nodes since etcd's backup. Then run `ovl backup accept-loss`, which clears the warning.",
  },
  etcd_damaged: {
    kinds: ["unavailable"],
    problem: "error",
    means: "A key of ovl in etcd is missing or was changed. The server keeps its copy and writes nothing.",
    causes:
      "Another program or a person deleted or wrote keys below the prefix, or the address is that of another etcd.",
    remedy: `A running leader repairs single keys. Otherwise: ${RESTORE}`,
  },
  etcd_repaired: {
    kinds: [],
    problem: "warning",
    means: "A key of ovl in etcd was missing or changed, and this server has replaced it within the last 10 minutes.",
    causes: "Another program or a person deleted or wrote keys below the prefix.",
    remedy: "Nothing was lost. Give only ovl's user of etcd the permission to write there.",
  },
  etcd_prefix_used: {
    kinds: ["conflict"],
    problem: "error",
    means: "The prefix in etcd belongs to another cluster, or to a later restore of this one.",
    causes: "A second `ovl serve` on a prefix, or a server that was left behind by a restore.",
    remedy: "Choose another prefix, or join the cluster with an empty data directory: `ovl join --server`.",
  },
} as const satisfies CodeTable
