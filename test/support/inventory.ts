/**
 * Lists links, namespaces, mounts, rules, routes, sysctls, processes and files of a machine as text, to compare two states.
 * Counters, indexes and ages are omitted.
 */
import type { TestHost } from "./host.ts"

/** One line for each object; files are listed below `directories`. */
export function inventory(machine: TestHost, directories: readonly string[]): string {
  const section = (title: string, script: string) => `== ${title}\n${machine.sh(script).trim()}`
  return [
    section("links", LINKS),
    section("addresses", "ip -o addr | sed -E 's/^[0-9]+: //; s/valid_lft.*//' | sort"),
    section("namespaces", "ip netns ls | cut -d' ' -f1; ls -1 /run/netns"),
    section("mounts", MOUNTS),
    section("rules", `for v in "" 6; do ip\${v}tables-save | grep -v '^#' | sed -E 's/\\[[0-9:]+\\]//'; done`),
    section("routes", "ip route show table all; ip rule"),
    section("neighbours", "ip neigh show nud permanent"),
    section("sysctls", SYSCTLS),
    section("sockets", "ss -Hlntu | awk '{print $1, $5}' | sort"),
    section("processes", PROCESSES),
    section("files", `find /run /etc ${directories.join(" ")} -printf '%p %y %m\\n' 2>/dev/null | sort`),
  ].join("\n")
}

/** Without link-netnsid, which the kernel never releases. */
const LINKS = `ip -d -o link | sed -E 's/^[0-9]+: //; s/@if[0-9]+/@/; s/link-netnsid [0-9]+//; s/[a-z_]+_timer +[0-9.]+//g' | sort`
const SYSCTLS = `sysctl -a 2>/dev/null | grep -E '^net\\.(ipv4|ipv6|bridge|netfilter)\\.' \
  | grep -vE 'tcp_mem|udp_mem|nf_conntrack_(count|buckets)|random|stable_secret' | sort`
/** Without inode numbers and peer groups. */
const MOUNTS = "cut -d' ' -f4- /proc/self/mountinfo | sed -E 's/net:\\[[0-9]+\\]/net/; s/shared:[0-9]+/shared/' | sort"
const PROCESSES = "all=$(ps -eo args --no-headers); echo \"$all\" | grep -v '^ps -eo\\|^bash -c all=' | sort"
