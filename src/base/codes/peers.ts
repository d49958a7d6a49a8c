/** Error and problem codes about connections between nodes. */
import type { CodeTable } from "./row.ts"

export const PEER_CODES = {
  peer_refused: {
    kinds: ["unavailable"],
    means: "No program listens on the other node's address and port.",
    causes: "Its daemon is not running, or uses another --bind.",
    remedy: "Start it; check the port (8300 by default).",
  },
  peer_timeout: {
    kinds: ["unavailable"],
    means: "The other node did not answer in time.",
    causes: "A firewall drops the packets, or the host is down or overloaded.",
    remedy: "Check the address, and that TCP reaches its --bind port.",
  },
  peer_unreachable: {
    kinds: ["unavailable"],
    means: "The other node's address cannot be reached.",
    causes: "A missing route, or an interface that is down.",
    remedy: "Check `ip route get ADDRESS`.",
  },
  peer_unknown_host: {
    kinds: ["unavailable"],
    means: "The host name of a server cannot be resolved.",
    causes: "A misspelt name, or a DNS failure.",
    remedy: "Check the name, or use the address.",
  },
  peer_closed: {
    kinds: ["unavailable"],
    means: "The other node closed the connection.",
    causes: "Its daemon is stopping, or rejected the connection; its log has the reason.",
    remedy: "Try another server, or wait until it is back.",
  },
  peer_certificate_expired: {
    kinds: ["forbidden"],
    means: "The certificate of the other node is not valid at this time.",
    causes: "The clock of one of the hosts is wrong.",
    remedy: "Correct the clocks; `ovl doctor` compares them. Nothing has to be deleted.",
  },
  peer_not_server: {
    kinds: ["forbidden"],
    means: "The address belongs to a client node.",
    causes: "`ovl join` with the address of a client.",
    remedy: "Use the address of a server; `ovl raft ls` lists them.",
  },
  peer_wrong_cluster: {
    kinds: ["forbidden"],
    means: "Another cluster answers at this address.",
    causes: "A wrong address, a server that was set up again, or an `ovl authority rotate` without this node.",
    remedy:
      "Check the address. After a rotation, start this node with `ovl join SERVER --token TOKEN` and a new token.",
  },
  other_cluster_calls: {
    kinds: [],
    problem: "error",
    means:
      "Nodes of another cluster keep calling this server. It is only a warning once other nodes have joined this cluster, and it has no valid preshared token.",
    causes:
      "This host was their server, and has founded a new cluster without its data disk. Or it has got that server's address.",
    remedy:
      "Stop this daemon, mount the disk or restore a backup, and start it again. If their cluster no longer exists, stop their daemons.",
  },
  peer_wrong_node: {
    kinds: ["forbidden"],
    means: "Another node than expected answers at this address.",
    causes: "Two hosts have the same address, or a node has moved.",
    remedy: "Give each host its own address.",
  },
  peer_not_ovl: {
    kinds: ["unavailable"],
    means: "The program at this address does not use ovl's protocol.",
    causes: "The port of another program, or the HTTP port.",
    remedy: "Use the --bind port, 8300 by default.",
  },
  peer_unknown: {
    kinds: ["not_found"],
    means: "The server is not known to this one.",
    causes: "It was removed a moment ago.",
    remedy: "`ovl raft ls` lists the servers.",
  },
  peer_busy: {
    kinds: ["unavailable"],
    means: "The other node has too many requests to answer.",
    causes: "Very many nodes or changes at once.",
    remedy: "Try again. If it continues, check the load of that node.",
  },
  peer_too_slow: {
    kinds: ["unavailable"],
    means: "The other node does not receive data fast enough.",
    causes: "An overloaded host, or a very slow network.",
    remedy: "Check the load and the network of that node.",
  },
  certificate_refused: {
    kinds: ["forbidden"],
    means: "The other node rejected this node's certificate.",
    causes: "It belongs to another cluster, a clock is wrong, or `ovl authority rotate` has left this node out.",
    remedy: "Check the server's address and the clocks. A node that was left out joins again with a new token.",
  },
  node_key_differs: {
    kinds: ["conflict"],
    problem: "warning",
    means:
      "The cluster has recorded another public key for this node, so it cannot take part in `ovl authority rotate`.",
    causes: "Something has used the authority's key to act as this node, or `node.json` is from before a rotation.",
    remedy:
      "Run `ovl authority rotate --without NODE` on another node, then start this one with `ovl join SERVER --token TOKEN`.",
  },
  peer_removed: {
    kinds: ["unavailable"],
    means: "The server at this address was removed from the cluster, and this node does not follow it.",
    causes: "Its daemon still runs, or `ovl raft recover` was run on it.",
    remedy:
      "If no other server is left, save a backup on that one with `--stale`, and restore it. Otherwise run `ovl down --all` there, which stops its workloads and deletes its data.",
  },
  certificate_required: {
    kinds: ["unauthorized"],
    means: "Only nodes of the cluster may make this request.",
    causes: "The node has not joined.",
    remedy: "Run `ovl join SERVER --token TOKEN`.",
  },
  wrong_cluster: {
    kinds: ["forbidden"],
    means: "The two nodes belong to different clusters.",
    causes: "A wrong address, or an old data directory.",
    remedy: "Check the address. To change the cluster of a node, run `ovl leave`, then `ovl join`.",
  },
  wrong_protocol: {
    kinds: ["forbidden"],
    means: "The two nodes run incompatible versions of ovl.",
    causes: "One of them was not upgraded.",
    remedy: "Upgrade the older one; `ovl version` shows the version.",
  },
  wrong_recovery_epoch: {
    kinds: ["forbidden"],
    means: "The cluster was recovered, and one of the nodes did not take part.",
    causes: "`ovl raft recover` on another server.",
    remedy:
      "Start the server that was left behind with `ovl join SERVER --server` and a new token of the recovered cluster. Its workloads keep running.",
  },
  server_only: {
    kinds: ["forbidden"],
    means: "Only servers can use this connection.",
    causes: "A client's daemon that acts as a server.",
    remedy: "Make it a server with `ovl node update NAME --role server`.",
  },
  protocol_violation: {
    kinds: ["invalid"],
    means: "Another node sent an unexpected message.",
    causes: "Different versions, or another program.",
    remedy: "Run the same version on all nodes.",
  },
  frame_malformed: {
    kinds: ["invalid"],
    means: "A message from another node is malformed.",
    causes: "Another program connects to the --bind port.",
    remedy: "Find the program by its address in the log. It does no harm.",
  },
  frame_too_large: {
    kinds: ["too_large"],
    means: "A message between nodes is too long.",
    causes: "A request with too much data.",
    remedy: "Send less at once.",
  },
  method_unknown: {
    kinds: ["not_found"],
    means: "The other node does not support this request.",
    causes: "It runs an older version.",
    remedy: "Upgrade it.",
  },
  params_invalid: {
    kinds: ["usage"],
    means: "The other node rejected the parameters of a request.",
    causes: "Different versions.",
    remedy: "Run the same version on all nodes.",
  },
  answer_invalid: {
    kinds: ["unavailable"],
    means: "The answer of another node is malformed.",
    causes: "Different versions.",
    remedy: "Run the same version on all nodes.",
  },
  answer_gone: {
    kinds: ["failed"],
    means: "The rest of a long answer is no longer available.",
    causes: "It was requested too late, or its server stopped.",
    remedy: "Start the request again.",
  },
  caller_gone: {
    kinds: ["failed"],
    means: "The client closed the connection before the answer was complete.",
    causes: "An interrupted command, or a timeout of the client.",
    remedy: "Nothing to do.",
  },
  call_malformed: {
    kinds: ["invalid"],
    means: "A request of another server is malformed.",
    causes: "Different versions.",
    remedy: "Run the same version on all servers.",
  },
  raft_message_forged: {
    kinds: ["forbidden"],
    means: "A server sent a message in the name of another one; it was ignored.",
    causes: "Two servers with the same identity, from a copied data directory.",
    remedy: "Give each server its own data directory.",
  },
  raft_message_malformed: {
    kinds: ["invalid"],
    means: "A Raft message of another server is malformed.",
    causes: "Incompatible versions.",
    remedy: "Run the same version on all servers.",
  },
  raft_piece_malformed: {
    kinds: ["invalid"],
    means: "A part of the store from another server is malformed.",
    causes: "Incompatible versions.",
    remedy: "Run the same version on all servers.",
  },
  state_cursor_invalid: {
    kinds: ["invalid"],
    means: "A server requested a part of the store that does not exist.",
    causes: "Incompatible versions.",
    remedy: "Run the same version on all servers.",
  },
  state_piece_damaged: {
    kinds: ["unavailable"],
    means: "A part of the store was damaged in transit.",
    causes: "Faulty network hardware or memory.",
    remedy: "ovl requests it again. If it continues, check the hardware.",
  },
  state_too_new: {
    kinds: ["conflict"],
    means: "The store of the other servers has a format that this version does not know.",
    causes: "This node was not upgraded.",
    remedy: "Upgrade it.",
  },
  snapshot_expired: {
    kinds: ["not_found"],
    means: "The state that a server was fetching is no longer available.",
    causes: "The transfer took too long.",
    remedy: "It starts again automatically.",
  },
} as const satisfies CodeTable
