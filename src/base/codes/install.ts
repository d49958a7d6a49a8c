/** Error codes about installing ovl as a service, and about the audit log. */
import type { CodeTable } from "./row.ts"

export const INSTALL_CODES = {
  install_mode_invalid: {
    kinds: ["usage"],
    means: "The arguments of `ovl install` are invalid, or an option belongs to the other mode.",
    causes: "Another word than serve or join, a server's address after serve, or --token with serve.",
    remedy:
      "Use `ovl install serve` on the first host, and `ovl install join SERVER --token-file FILE` on every other one.",
  },
  install_from_source: {
    kinds: ["failed"],
    means: "ovl runs from its sources, which cannot be installed as a program.",
    causes: "`bun src/main.ts install`.",
    remedy: "Run `make build`, then `dist/ovl install`.",
  },
  install_record_corrupt: {
    kinds: ["failed"],
    means: "The record of installed files, /etc/ovl/installed.json, is corrupt.",
    causes: "It was edited, or the disk was full.",
    remedy:
      "Remove it, then repeat the first `ovl install` with all its arguments and --force, which replaces the installed files that you have edited.",
  },
  service_failed: {
    kinds: ["failed"],
    means: "systemd could not start the service.",
    causes: "The daemon could not start: a port is in use, no server answers, or the token was rejected.",
    remedy: "See `journalctl -u ovl -n 50`. Then run `ovl install` again.",
  },
  ssh_failed: {
    kinds: ["failed"],
    means: "`ovl node add` cannot log in to a host, or has lost the connection.",
    causes: "The host is unreachable, its key is unknown or has changed, or it refuses the user's key.",
    remedy: "Make `ssh HOST` work for the user who runs the command, then repeat it.",
  },
  sudo_failed: {
    kinds: ["forbidden"],
    means: "`ovl node add` has logged in to a host, but cannot become root there.",
    causes: "sudo is missing, refuses the user, has `requiretty`, or asks for a password without a terminal.",
    remedy: "Log in as root, run the command in a terminal, or give the user NOPASSWD.",
  },
  host_unfit: {
    kinds: ["failed"],
    means: "A host lacks something that `ovl node add` or a node needs.",
    causes: "A check of `ovl doctor` fails there, or it has another processor, no systemd or a full disk.",
    remedy: "Follow the hint on that host, then repeat the command.",
  },
  host_in_use: {
    kinds: ["conflict"],
    means: "A host has an installation or data that `ovl node add` does not replace.",
    causes: "It is in another cluster, was removed from this one, or has a unit of its own.",
    remedy: "Follow the hint on that host, then repeat the command.",
  },
  executable_older: {
    kinds: ["conflict"],
    means: "`ovl node add` does not install an older version.",
    causes: "The host has a newer version than the executable, or --binary names one before 0.6.0.",
    remedy: "Use the newer executable. For a downgrade, run the older one's `ovl install` on the host.",
  },
  node_unhealthy: {
    kinds: ["failed"],
    means: "A node of `ovl node add` has not become healthy within --timeout. The hosts after it were not changed.",
    causes: "A blocked port, a problem of `ovl status` on that node, or a large store that a new server still loads.",
    remedy: "Remove the cause in the message, then repeat the command.",
  },
  data_dir_empty: {
    kinds: ["conflict"],
    means: "The data directory of the installed service is empty, and `ovl serve` would found a second cluster.",
    causes: "Its disk is not mounted or was lost, or the directory was deleted without `ovl down --all`.",
    remedy:
      "Mount the disk. If the data is lost, join the other servers again or restore a backup. `rm /etc/ovl/cluster.json` allows a new, empty cluster.",
  },
  token_staged: {
    kinds: ["usage"],
    means: "A join token was given together with --root.",
    causes: "Everyone with the image would have the token.",
    remedy: "Leave it out, and put a token into /etc/ovl/join-token (mode 0600) on each host before its first start.",
  },
  audit_log_unwritable: {
    kinds: ["usage"],
    problem: "warning",
    means: "The audit file cannot be written. A running daemon continues, and counts the records that are lost.",
    causes: "Its directory does not exist, the path is a directory, or the file system is read-only or full.",
    remedy: "Correct it, or name a file in an existing directory with --audit-log.",
  },
} as const satisfies CodeTable
