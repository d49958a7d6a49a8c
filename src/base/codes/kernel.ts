/** Error codes for the kernel, the firewall and the bridges of the host. */
import type { CodeTable } from "./row.ts"

export const KERNEL_CODES = {
  not_permitted: {
    kinds: ["forbidden", "failed"],
    means: "The kernel denied the operation.",
    causes: "The daemon does not run as root, or runs in a container without the capabilities.",
    remedy: "Run it as root; it needs CAP_NET_ADMIN and CAP_SYS_ADMIN.",
  },
  kernel_refused: {
    kinds: ["failed", "not_found", "conflict", "invalid"],
    means: "The kernel rejected an operation, which the message shows as an `ip` or `bridge` command.",
    causes: "Another program changed the same interface at that moment, or a limit of the kernel was reached.",
    remedy: "ovl tries again automatically; `ovl doctor` looks for the cause.",
  },
  kernel_unsupported: {
    kinds: ["failed"],
    means: "This kernel lacks a feature that ovl needs.",
    causes: "A module that is not loaded or not built.",
    remedy: "Run `modprobe vxlan bridge veth`; `ovl doctor` lists each missing option.",
  },
  device_not_found: {
    kinds: ["not_found"],
    means: "An interface of ovl is missing.",
    causes: "Another program removed it.",
    remedy: "ovl creates it again automatically.",
  },
  vxlan_port_taken: {
    kinds: ["conflict"],
    means: "Another program uses the VXLAN port, UDP 4789.",
    causes: "Another overlay network with other settings.",
    remedy: "`ss -ulnp` shows the program.",
  },
  egress_bridge_taken: {
    kinds: ["conflict"],
    problem: "warning",
    means: "The host has an interface ovl_gwbridge that ovl did not create.",
    causes: "It was created by hand or by another program.",
    remedy: "If it is not needed, remove it: `ip link del ovl_gwbridge`. Otherwise rename it.",
  },
  egress_subnet_taken: {
    kinds: ["conflict"],
    means: "Every possible egress subnet overlaps a route of this host.",
    causes: "The subnets 172.18.0.0/16 to 172.31.0.0/16 are tried.",
    remedy: "Check `ip -4 route`, or make the networks --internal.",
  },
  no_iptables: {
    kinds: ["failed"],
    means: "iptables is not installed, and ovl has rules that only it can change.",
    causes: "iptables-legacy was removed while ovl's rules were in it.",
    remedy: "Install iptables again, or reboot.",
  },
  firewall_refused: {
    kinds: ["failed"],
    means: "The host has no working iptables, and its kernel refuses ovl's rules in nf_tables too.",
    causes: "A missing kernel module.",
    remedy: "`ovl doctor` names the module and its package.",
  },
  iptables_failed: {
    kinds: ["forbidden", "failed"],
    means: "iptables rejected the rules.",
    causes: "Another program holds its lock, or has rules that iptables cannot read.",
    remedy: "Run `iptables-save` as root and check its messages; `ovl doctor` shows which variant is used.",
  },
  guard_refused: {
    kinds: ["failed"],
    means: "The anti-spoofing rules of a network's bridge cannot be installed.",
    causes: "The kernel does not support nf_tables for bridges.",
    remedy:
      "Run `modprobe nf_tables`; the kernel needs CONFIG_NF_TABLES_BRIDGE, and for Docker's closed egress CONFIG_NF_TABLES_ARP.",
  },
  sysctl_failed: {
    kinds: ["failed"],
    means: "A kernel setting cannot be written.",
    causes: "/proc/sys is read-only, as in an unprivileged container.",
    remedy: "Run the container privileged.",
  },
  state_unreadable: {
    kinds: ["failed"],
    means:
      "A file of the run directory is damaged: that with the host's original settings, or with the path of the data directory.",
    causes: "A crash of the host, or it was edited.",
    remedy:
      "Restore `kernel.json` from a backup, or remove it; the original settings must then be restored by hand. In place of `data-dir`, give --data-dir.",
  },
  state_file_damaged: {
    kinds: [],
    problem: "warning",
    means:
      "A state file of this node was damaged, and is kept aside. The node stays on the safe side while that copy exists.",
    causes: "A disk error, a power cut, or it was edited.",
    remedy: "Check what the message names as lost, then remove the copy with the command in the hint.",
  },
  netlink_malformed: {
    kinds: ["failed"],
    means: "An answer of the kernel has an unknown format.",
    causes: "A kernel version that was not tested.",
    remedy: "Report it with the version of the kernel.",
  },
  "linux_*": {
    kinds: ["failed", "forbidden", "not_found", "conflict", "invalid"],
    means: "A system call failed. The rest of the code is the name of the Linux error, as in linux_enoent.",
    causes: "The message has the system call and its reason.",
    remedy: "Follow the message; `errno -l` lists all names.",
  },
} as const satisfies CodeTable
