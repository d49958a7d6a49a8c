/**
 * Checks each kernel feature that ovl needs. As root, each is tested in a temporary network namespace; without root, the
 * kernel's build configuration is read.
 */
import { readFileSync } from "node:fs"
import { gunzipSync } from "node:zlib"
import { asOvlError, tryOr } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { writeAntiSpoofTable } from "../../kernel/anti-spoof/table.ts"
import { checkBridgeFilter } from "../../kernel/services/addresses/bridge-filter.ts"
import { tryServices } from "../../kernel/services/addresses/linux-services.ts"
import { tryRules } from "../../kernel/rules/linux-rules.ts"
import { hasIptables, restoreRules } from "../../kernel/firewall/iptables.ts"
import { tryNativeRules } from "../../kernel/firewall/native-probe.ts"
import { HostTable } from "../../kernel/firewall/host-table.ts"
import { leaseTable } from "../../kernel/firewall/listener-lease.ts"
import { withQueryLimits } from "../../kernel/firewall/query-limits.ts"
import { OwnedTable } from "../../kernel/tables/owned-table.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"
import { tryServicePorts } from "../../kernel/services/ports/probe.ts"
import { runBlocking } from "../../base/steps.ts"
import { createTap } from "../../linux/net/interfaces.ts"
import { modulePackages } from "../../linux/host/kernel-modules.ts"
import { withNewNamespace } from "../../linux/namespaces.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { ingress, link, type LinkSpec, NetlinkSocket } from "../../netlink/index.ts"
import { type Check, failed, type Finding, ok, skipped, warning } from "../check.ts"
import { tryGate } from "../../kernel/container-ports/gate.ts"

interface KernelOption {
  name: string
  /** What does not work without the feature, for the hint. */
  consequence: string
  /** Whether a missing feature fails the check. Otherwise it is a warning. */
  required: boolean
  /** The feature's names in the kernel configuration, without CONFIG_. The first name that is found counts. */
  config: readonly string[]
  /** The kernel modules of the feature. The list is empty if it is never a module. */
  modules: readonly string[]
  /** Uses the feature in the current, temporary network namespace. Throws if the kernel lacks it. */
  attempt(): void
}

const addLink = (spec: LinkSpec) => () => {
  using socket = NetlinkSocket.open()
  link.add(socket, spec)
}

const rule = (family: 4 | 6, table: string, text: string) => () =>
  runBlocking(restoreRules(family, `*${table}\n-A ${text}\nCOMMIT\n`))

const NEEDED: readonly KernelOption[] = [
  {
    name: "network namespaces",
    consequence: "nothing works",
    required: true,
    config: ["NET_NS"],
    modules: [],
    attempt: () => {},
  },
  {
    name: "vxlan",
    consequence: "no network can span two hosts",
    required: true,
    config: ["VXLAN"],
    modules: ["vxlan"],
    attempt: addLink({ kind: "vxlan", name: "x", vni: 1, port: VXLAN_PORT, learning: false, proxy: true }),
  },
  {
    name: "bridge",
    consequence: "no network can be created on this host",
    required: true,
    config: ["BRIDGE"],
    modules: ["bridge"],
    attempt: addLink({ kind: "bridge", name: "b" }),
  },
  {
    name: "veth",
    consequence: "no workload can be attached",
    required: true,
    config: ["VETH"],
    modules: ["veth"],
    attempt: addLink({ kind: "veth", name: "v0", peer: { name: "v1" } }),
  },
  {
    name: "tap devices and tc mirred",
    consequence: "no virtual machine can be attached",
    required: false,
    config: ["NET_ACT_MIRRED"],
    modules: ["tun", "sch_ingress", "cls_u32", "act_mirred"],
    attempt: () =>
      createTap("t", 0, () => {
        using socket = NetlinkSocket.open()
        const index = link.indexOf(socket, "t")!
        ingress.replace(socket, index, [{ keys: [], action: "redirect", to: index }])
      }),
  },
  {
    name: "nf_tables for bridges",
    consequence: "workloads can spoof addresses, and networks need --allow-spoof",
    required: true,
    config: ["NF_TABLES_BRIDGE"],
    modules: ["nf_tables"],
    attempt: () =>
      writeAntiSpoofTable(HOST_NAMESPACE, { place: "overlay", gateways: [], allowSpoof: false, ports: [] }),
  },
  {
    name: "nf_tables for the host",
    consequence: "any host can send VXLAN into the networks",
    required: true,
    config: ["NF_TABLES_INET"],
    modules: ["nf_tables"],
    attempt: () => void new HostTable().apply({ vxlan: { port: VXLAN_PORT, vnis: [1], members: [] }, egress: null }),
  },
  {
    name: "nf_tables for ARP",
    consequence: "Docker's containers do not start on a network with closed egress",
    required: false,
    config: ["NF_TABLES_ARP"],
    modules: ["nf_tables"],
    attempt: tryGate,
  },
  {
    name: "nf_tables for rate limits",
    consequence: "one workload's DNS loop can displace the queries of its neighbours",
    required: false,
    config: ["NFT_LIMIT"],
    modules: ["nft_limit"],
    attempt: () => new OwnedTable(HOST_NAMESPACE, withQueryLimits(leaseTable(4, { port: DNS_PORT }), 4)).replace(),
  },
  {
    name: "br_netfilter",
    consequence: "no workload can be attached to a network that has services, is closed or records flows",
    required: false,
    config: ["BRIDGE_NETFILTER"],
    modules: ["br_netfilter"],
    attempt: checkBridgeFilter,
  },
  {
    name: "nf_tables for services",
    consequence: "services do not work",
    required: false,
    config: ["NFT_NUMGEN"],
    modules: [
      "nft_nat",
      "nft_chain_nat",
      "nft_ct",
      "nft_numgen",
      "nft_hash",
      "nft_reject_inet",
      "nf_conntrack_netlink",
    ],
    attempt: tryServices,
  },
  {
    name: "nf_tables for rules",
    consequence: "no workload can be attached to a closed network: it needs connection marks",
    required: false,
    config: ["NF_CONNTRACK_MARK"],
    modules: ["nft_ct", "nft_reject_inet"],
    attempt: tryRules,
  },
  {
    name: "ports of services",
    consequence: "this node publishes none: they need policy routing, nft_fib_inet and the modules for services",
    required: false,
    config: ["NFT_FIB_INET"],
    modules: ["nft_fib_inet"],
    attempt: () => tryServicePorts(4),
  },
]

const WRITES_NATIVELY = "ovl writes its rules as native tables, which do not outweigh a policy of DROP in iptables"

const IPTABLES: readonly KernelOption[] = [
  {
    name: "iptables filter",
    config: ["IP_NF_FILTER", "NFT_COMPAT"],
    modules: ["nft_compat", "xt_tcpudp"],
    attempt: rule(4, "filter", `INPUT -p udp -m udp --dport ${VXLAN_PORT} -j DROP`),
  },
  {
    name: "iptables comments",
    config: ["NETFILTER_XT_MATCH_COMMENT"],
    modules: ["xt_comment"],
    attempt: rule(4, "filter", "INPUT -m comment --comment ovl -j ACCEPT"),
  },
  {
    name: "iptables conntrack",
    config: ["NETFILTER_XT_MATCH_CONNTRACK"],
    modules: ["xt_conntrack"],
    attempt: rule(4, "filter", "INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"),
  },
  {
    name: "iptables nat",
    config: ["NETFILTER_XT_TARGET_MASQUERADE", "IP_NF_TARGET_MASQUERADE"],
    modules: ["xt_MASQUERADE"],
    attempt: rule(4, "nat", "POSTROUTING -s 172.18.0.0/16 -j MASQUERADE"),
  },
  {
    name: "iptables raw",
    config: ["IP_NF_RAW"],
    modules: ["iptable_raw"],
    attempt: rule(4, "raw", "PREROUTING -d 127.0.0.0/8 ! -i lo -j DROP"),
  },
  {
    name: "iptables MARK",
    config: ["NETFILTER_XT_MARK"],
    modules: ["xt_mark"],
    attempt: rule(4, "filter", "INPUT -j MARK --set-xmark 1/1"),
  },
  {
    name: "iptables addrtype and DNAT",
    config: ["NETFILTER_XT_MATCH_ADDRTYPE"],
    modules: ["xt_addrtype", "xt_nat"],
    attempt: rule(
      4,
      "nat",
      "PREROUTING -p tcp -m tcp --dport 80 -m addrtype --dst-type LOCAL -j DNAT --to-destination 172.18.0.2:80",
    ),
  },
  {
    name: "ip6tables filter",
    config: ["IP6_NF_FILTER", "NFT_COMPAT"],
    modules: ["nft_compat", "xt_tcpudp"],
    attempt: rule(6, "filter", `INPUT -p udp -m udp --dport ${VXLAN_PORT} -j DROP`),
  },
  {
    name: "ip6tables nat",
    config: ["IP6_NF_NAT", "NFT_COMPAT"],
    modules: ["xt_MASQUERADE"],
    attempt: rule(6, "nat", "POSTROUTING -s fd00::/64 -j MASQUERADE"),
  },
].map((option) => ({ ...option, consequence: WRITES_NATIVELY, required: false }))

/**
 * The features that ovl's native nf_tables rules need. They are tried only where iptables is missing or lacks
 * something.
 */
const NATIVE: readonly KernelOption[] = [
  {
    name: "nf_tables for the host's rules",
    consequence: "no workload can be attached",
    required: true,
    config: ["NFT_MASQ"],
    modules: ["nft_ct", "nft_chain_nat", "nft_masq"],
    attempt: () => tryNativeRules(4),
  },
  {
    name: "nf_tables for the host's IPv6 rules",
    consequence: "workloads cannot reach the outside by IPv6",
    required: false,
    config: ["NF_TABLES_IPV6"],
    modules: ["nft_ct", "nft_chain_nat", "nft_masq"],
    attempt: () => tryNativeRules(6),
  },
]

export const kernelOptions: Check = {
  name: "kernel",
  run({ options }): Finding[] {
    if (!options.isRoot) return byConfig()
    return withNewNamespace(() => {
      const needed = NEEDED.map(tryOne)
      const ofIptables = hasIptables(4) ? IPTABLES.map(tryOne) : []
      const isEnough = ofIptables.length > 0 && ofIptables.every(({ level }) => level === "ok")
      const native = isEnough ? [] : NATIVE.map(tryOne)
      return [...needed, ...ofIptables, ...native]
    })
  },
}

function tryOne(option: KernelOption): Finding {
  const name = `kernel: ${option.name}`
  try {
    option.attempt()
    return ok("works", name)
  } catch (thrown) {
    const why = asOvlError(thrown).message
    return missingOptionFinding(option, why)
  }
}

function missingOptionFinding({ name, consequence, required, config, modules }: KernelOption, why: string): Finding {
  const otherKernel = `use a kernel with CONFIG_${config[0]}`
  const remedy = modules.length > 0 ? `${modulePackages(modules)}; or ${otherKernel}` : otherKernel
  return (required ? failed : warning)(`missing: ${why}`, `without it ${consequence}; ${remedy}`, `kernel: ${name}`)
}

/** Checks the features by the kernel's build configuration, for a user who is not root. */
function byConfig(): Finding[] {
  const built = readKernelConfig()
  return [...NEEDED, ...(hasIptables(4) ? IPTABLES : NATIVE)].map((option) => {
    const name = `kernel: ${option.name}`
    const builtAs = option.config.map((key) => built?.get(key)).find((value) => value !== undefined)
    if (builtAs === undefined) return skipped("not checked: root is required", "run `ovl doctor` as root", name)
    return builtAs === "n"
      ? missingOptionFinding(option, "the kernel was built without it")
      : ok("the kernel was built with it", name)
  })
}

/** How a kernel option was built: `y` means built in, `m` as a module, and `n` not at all. */
export type BuiltAs = "y" | "m" | "n"

/**
 * Reads the build configuration of the running kernel. Used without root, when features cannot be tested. Options by
 * name without CONFIG_; null if the host has no readable configuration.
 */
function readKernelConfig(): Map<string, BuiltAs> | null {
  const release = readIfExists("/proc/sys/kernel/osrelease")?.toString().trim() ?? ""
  const packed = readIfExists("/proc/config.gz")
  const text = packed ? gunzipSync(packed).toString() : readIfExists(`/boot/config-${release}`)?.toString()
  return text === undefined ? null : parseKernelConfig(text)
}

export function parseKernelConfig(text: string): Map<string, BuiltAs> {
  const options = new Map<string, BuiltAs>()
  for (const line of text.split("\n")) {
    const set = /^CONFIG_(\w+)=([ym])$/.exec(line)
    if (set) options.set(set[1]!, set[2] as BuiltAs)
    const unset = /^# CONFIG_(\w+) is not set$/.exec(line)
    if (unset) options.set(unset[1]!, "n")
  }
  return options
}

function readIfExists(path: string): Buffer | undefined {
  return tryOr(undefined, () => readFileSync(path))
}
