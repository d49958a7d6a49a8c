/** Error and problem codes about keys, values, sessions, snapshots, and the files of the store. */
import type { CodeTable } from "./row.ts"

export const STORE_CODES = {
  key_not_found: {
    kinds: ["not_found"],
    means: "The key does not exist.",
    causes: "A misspelt key, or it was deleted.",
    remedy: "`ovl kv ls PREFIX` lists the keys.",
  },
  key_protected: {
    kinds: ["forbidden"],
    means: "Only ovl can write this key.",
    causes: "Keys below `<prefix>/docker/network/` contain the networks in Docker's format.",
    remedy:
      "They can be read, and follow the networks: `ovl network rm` deletes them only with the network itself, its rules and its routes.",
  },
  value_too_large: {
    kinds: ["too_large"],
    means: "The value is too large.",
    causes: "The limit is 512 KiB, as in Consul (`--kv-max-value` of the daemon).",
    remedy: "Split it into several keys.",
  },
  transaction_too_large: {
    kinds: ["too_large"],
    means: "The transaction has too many operations, or too much data.",
    causes: "A program that writes very much at once.",
    remedy: "Split it into several.",
  },
  cas_failed: {
    kinds: ["conflict"],
    means: "The key was changed since it was read; nothing was written.",
    causes: "Another client was faster.",
    remedy: "Read it again with `ovl kv get KEY --detailed`, then repeat the change.",
  },
  conflict: {
    kinds: ["conflict"],
    means: "The data changed since it was read; nothing was written.",
    causes: "Two clients at the same time.",
    remedy: "Read it again, then repeat the change.",
  },
  lock_not_acquired: {
    kinds: ["conflict"],
    means: "Another session holds the lock, or held it until a moment ago.",
    causes: "After a session ends, its keys cannot be locked for 15 s (lock-delay), as in Consul.",
    remedy: "`ovl kv get KEY --detailed` shows the session; wait, or try again.",
  },
  lock_not_held: {
    kinds: ["conflict"],
    means: "The session does not hold the lock.",
    causes: "It has ended, or another session holds the lock.",
    remedy: "`ovl kv get KEY --detailed` shows the session.",
  },
  session_not_found: {
    kinds: ["not_found"],
    means: "The session does not exist.",
    causes: "It has expired, or it was destroyed.",
    remedy: "Create a new one.",
  },
  session_unknown: {
    kinds: ["not_found"],
    means: "The session does not exist.",
    causes: "It has expired, or it was destroyed.",
    remedy: "Create a new one.",
  },
  session_exists: {
    kinds: ["conflict"],
    means: "A session with this id exists.",
    causes: "The client chose the id itself.",
    remedy: "Let the store choose it.",
  },
  session_invalid: {
    kinds: ["invalid"],
    means: "The session cannot be created with these values.",
    causes: "A TTL out of range, or an unknown behavior.",
    remedy: "Correct the value in the message.",
  },
  lease_unknown: {
    kinds: ["not_found"],
    means: "The lease does not exist.",
    causes: "It has expired.",
    remedy: "Grant a new one.",
  },
  lease_invalid: {
    kinds: ["invalid"],
    means: "The lease cannot be granted with these values.",
    causes: "A TTL out of range.",
    remedy: "Use a value in the range that the message shows.",
  },
  kv_failed: {
    kinds: ["failed"],
    means: "The key-value store answered with an error that has no code of its own.",
    causes: "The message has the text of the error.",
    remedy: "Check the daemon's log.",
  },
  request_refused: {
    kinds: ["usage"],
    means: "The key-value store rejected the request.",
    causes: "A malformed request; the message has the text of the error.",
    remedy: "Correct the request.",
  },
  permission_denied: {
    kinds: ["forbidden"],
    means: "You are not allowed to do this.",
    causes: "A missing token, or one without the permission.",
    remedy: "Use the socket, or a token: `ovl token create --role server`.",
  },
  snapshot_invalid: {
    kinds: ["invalid"],
    means: "The file is not a snapshot of ovl, or it is damaged; nothing was changed.",
    causes: "A wrong or truncated file.",
    remedy: "Check it with `ovl snapshot inspect FILE`.",
  },
  snapshot_too_large: {
    kinds: ["too_large"],
    means: "The snapshot is too large to be restored.",
    causes: "A very large store.",
    remedy: "Export the required keys with `ovl kv export`.",
  },
  restore_aborted: {
    kinds: ["failed"],
    means: "The restore was aborted; nothing was changed.",
    causes: "The client disconnected or stopped sending.",
    remedy: "Start the restore again.",
  },
  compacted: {
    kinds: ["conflict"],
    means: "The history no longer contains the revision at which the watch should start.",
    causes: "The watch was paused for too long.",
    remedy: "Read the keys again, and watch from their revision.",
  },
  view_expired: {
    kinds: ["unavailable"],
    means: "A long listing was not read for too long.",
    causes: "A very slow client.",
    remedy: "Read it again.",
  },
  store_busy: {
    kinds: ["unavailable"],
    means: "The store has reached one of its limits.",
    causes: "Too many watches, sessions or pending writes.",
    remedy: "Try again in a moment.",
  },
  store_closed: {
    kinds: ["unavailable"],
    means: "The store is closed.",
    causes: "The daemon is stopping.",
    remedy: "Try again when it has been restarted.",
  },
  store_failed: {
    kinds: ["unavailable"],
    means: "A write to the disk failed.",
    causes: "A faulty disk.",
    remedy: "Check `dmesg`, and the disk of the data directory.",
  },
  store_replaced: {
    kinds: ["unavailable"],
    problem: "error",
    means: "The files of the store are no longer those that the daemon has opened, so it writes nothing.",
    causes: "The data directory was removed, moved, mounted over or replaced by a copy while the daemon ran.",
    remedy:
      "On the only server, move the original back, and writes continue. Otherwise run `ovl backup save FILE` before you stop the daemon, and restore that with `ovl serve --restore FILE`: a copy lacks later writes. On one of several servers, move the original back and restart the daemon; or run `ovl node rm` for it on another server, `ovl down --all` here, which stops its workloads with their endpoints and deletes its data, and join again.",
  },
  store_full: {
    kinds: ["failed"],
    problem: "error",
    means:
      "A server's disk is full, so users' keys are refused. The cluster's own changes work until its reserve is used up, and reads and deletions after that too.",
    causes: "Other files on the same disk, or very many keys.",
    remedy: "Delete keys, or free space on the server that `ovl status` names; writes continue automatically.",
  },
  store_not_writable: {
    kinds: [],
    problem: "error",
    means: "The cluster has a leader, but three test writes of this node in a row have failed.",
    causes: "A disk that hangs or fails on the leader or on most servers, or a refusal by etcd.",
    remedy: "Read `ovl status` and the daemon's log on the leader. The problem clears with the next write that works.",
  },
  store_invalid: {
    kinds: ["invalid"],
    means: "A write request is invalid; nothing was written.",
    causes: "A bug in the client program.",
    remedy: "Correct the value in the message.",
  },
  store_missing: {
    kinds: ["failed", "not_found"],
    means: "The data directory belongs to a server, but its store is missing.",
    causes: "A part of the directory was deleted.",
    remedy:
      "With other servers: run `ovl node rm` for this one on another server, `ovl down --all` here, which stops its workloads with their endpoints and deletes its data, then join again. Otherwise restore the directory from a backup.",
  },
  data_corrupt: {
    kinds: ["failed"],
    means: "The store on disk is damaged, or has the format of another version.",
    causes: "A faulty disk, a copy of the data directory without its write-ahead file, or an older version of ovl.",
    remedy:
      "Keep a copy of the data directory. Then join again as a new server, or restore a snapshot into a new data directory.",
  },
  data_foreign: {
    kinds: ["conflict"],
    means: "The data directory contains files of another program; nothing was changed.",
    causes: "A wrong --data-dir.",
    remedy: "Choose another one, or move the files away.",
  },
  data_in_use: {
    kinds: ["conflict"],
    means: "Another daemon uses the data directory.",
    causes: "A second daemon with the same --data-dir.",
    remedy: "Stop it, or choose another --data-dir.",
  },
  data_missing: {
    kinds: ["not_found"],
    means: "The directory is not the data directory of a node.",
    causes: "A wrong --data-dir.",
    remedy: "Use the right one (`/var/lib/ovl` by default).",
  },
  data_outdated: {
    kinds: ["failed"],
    means: "This server has lost entries that it had acknowledged, so it must not continue.",
    causes: "An old copy of the data directory was restored, or the disk lost writes.",
    remedy:
      "The other servers have the data: run `ovl node rm` for this server on one of them, `ovl down --all` here, which stops its workloads with their endpoints and deletes its data, then join again.",
  },
  data_read_only: {
    kinds: ["failed"],
    problem: "warning",
    means: "The data directory is not writable.",
    causes: "A read-only file system, or missing permissions.",
    remedy: "Mount it read-write, or choose another --data-dir.",
  },
  disk_not_responding: {
    kinds: ["unavailable"],
    problem: "error",
    means:
      "A write to a disk of this node has not completed for 5 s. Changes wait for it; reads, names and traffic go on.",
    causes: "A frozen file system, a failing or overloaded disk, or lost network storage.",
    remedy: "Thaw the file system or repair the disk. The writes then complete; no restart is needed.",
  },
  data_unusable: {
    kinds: ["failed"],
    problem: "warning",
    means: "The data directory cannot be used.",
    causes: "The message has the reason.",
    remedy: "Correct it, or choose another --data-dir.",
  },
  dir_unusable: {
    kinds: ["failed", "forbidden"],
    problem: "error",
    means: "A directory of the daemon cannot be used.",
    causes: "It is a file, its file system is read-only or full, or root cannot write to it.",
    remedy: "Remove the cause, or choose another directory with --data-dir or --run-dir.",
  },
  disk_full: {
    kinds: ["failed"],
    problem: "warning",
    means: "There is no space for the daemon's files.",
    causes: "A full disk.",
    remedy: "Free some space.",
  },
  disk_low: {
    kinds: [],
    problem: "warning",
    means: "The disk of a data directory is nearly full, or a server has only its reserve left.",
    causes: "Other files on the same disk, or very many keys.",
    remedy: "Free some space, or delete keys.",
  },
  log_too_new: {
    kinds: ["failed"],
    means: "The log was written by a newer version of ovl.",
    causes: "This server was not upgraded, or it was downgraded.",
    remedy: "Upgrade it to the version of the others.",
  },
} as const satisfies CodeTable
