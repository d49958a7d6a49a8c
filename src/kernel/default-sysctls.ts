/**
 * Gives a new network namespace the kernel's default sysctls in place of the machine's values. A new namespace copies
 * IPv4's `conf/all` and `conf/default` (`devinet_init_net`), IPv6's too if `net.core.devconf_inherit_init_net` is set
 * (`addrconf_init_net`), and TCP's buffer sizes and congestion control (`tcp_sk_init`).
 */
import { tryOr } from "../base/errors.ts"
import { outerId } from "../linux/host/user-namespace.ts"
import { HOST_NAMESPACE } from "../model/kernel/dataplane.ts"
import { BRIDGE_FILTER_KEYS, readSysctl, writeSysctl } from "./sysctl.ts"

type Values = Record<string, number>

/** Gives the same value to each of `names`, which are separated by white space. */
function each(value: number, names: string): Values {
  return Object.fromEntries(names.split(/\s+/).map((name) => [name, value]))
}

/** `forwarding` is first, because writing it also changes `accept_redirects`. */
const IPV4: Values = {
  ...each(
    0,
    `forwarding accept_local arp_accept arp_announce arp_filter arp_ignore arp_notify bc_forwarding bootp_relay
    disable_policy disable_xfrm drop_gratuitous_arp drop_unicast_in_l2_multicast force_igmp_version
    ignore_routes_with_linkdown log_martians medium_id promote_secondaries proxy_arp proxy_arp_pvlan route_localnet
    rp_filter src_valid_mark tag`,
  ),
  ...each(1, "accept_redirects accept_source_route arp_evict_nocarrier secure_redirects send_redirects shared_media"),
  igmpv2_unsolicited_report_interval: 10_000,
  igmpv3_unsolicited_report_interval: 1_000,
}

const IPV6: Values = {
  ...each(
    0,
    `forwarding accept_ra_from_local accept_ra_min_lft accept_ra_rt_info_max_plen accept_ra_rt_info_min_plen
    accept_source_route accept_untracked_na addr_gen_mode disable_ipv6 disable_policy drop_unicast_in_l2_multicast
    drop_unsolicited_na force_forwarding force_mld_version force_tllao ignore_routes_with_linkdown ioam6_enabled
    keep_addr_on_down ndisc_notify ndisc_tclass optimistic_dad proxy_ndp ra_honor_pio_life ra_honor_pio_pflag
    rpl_seg_enabled seg6_enabled seg6_require_hmac use_oif_addrs_only use_optimistic use_tempaddr`,
  ),
  ...each(
    1,
    `accept_dad accept_ra accept_ra_defrtr accept_ra_min_hop_limit accept_ra_mtu accept_ra_pinfo accept_ra_rtr_pref
    accept_redirects autoconf dad_transmits enhanced_dad ndisc_evict_nocarrier router_solicitation_delay
    suppress_frag_ndisc`,
  ),
  hop_limit: 64,
  ioam6_id: 0xffff,
  ioam6_id_wide: 0xffff_ffff,
  max_addresses: 16,
  max_desync_factor: 600,
  mldv1_unsolicited_report_interval: 10_000,
  mldv2_unsolicited_report_interval: 1_000,
  ra_defrtr_metric: 1_024,
  regen_max_retry: 3,
  regen_min_advance: 2,
  router_probe_interval: 60,
  router_solicitation_interval: 4,
  router_solicitation_max_interval: 3_600,
  router_solicitations: -1,
  temp_prefered_lft: 86_400,
  temp_valid_lft: 172_800,
}

function below(prefix: string, values: Values): [string, string][] {
  return Object.entries(values).map(([name, value]) => [`${prefix}.${name}`, String(value)])
}

/**
 * The kernel's default sysctls, which a new namespace gets. They include those of `lo`, which exists from the start and
 * so has copied the machine's `default`.
 */
const DEFAULTS: readonly (readonly [key: string, value: string])[] = [
  ...below("net.ipv4.conf.all", { ...IPV4, accept_source_route: 0 }),
  ...below("net.ipv4.conf.default", IPV4),
  ...below("net.ipv4.conf.lo", { ...IPV4, disable_policy: 1, disable_xfrm: 1 }),
  ...below("net.ipv6.conf.all", { ...IPV6, accept_dad: 0 }),
  ...below("net.ipv6.conf.default", IPV6),
  ...below("net.ipv6.conf.lo", { ...IPV6, accept_dad: -1, use_tempaddr: -1 }),
  ["net.ipv4.tcp_rmem", "4096\t131072\t6291456"],
  ["net.ipv4.tcp_wmem", "4096\t16384\t4194304"],
  // Bridge filtering is off, as on a machine that has not loaded br_netfilter.
  ...BRIDGE_FILTER_KEYS.map((key) => [key, "0"] as const),
]

const CONGESTION_CONTROL = "cubic"

/**
 * Writes the kernel's default sysctls in this thread's namespace; call it before the namespace gets interfaces. Skips
 * the keys that this kernel lacks. Errors: sysctl_failed.
 */
export function setDefaultSysctls(): void {
  for (const [key, value] of DEFAULTS) {
    const found = readSysctl(key)
    if (found !== null && found !== value) writeSysctl(HOST_NAMESPACE, key, value, null)
  }
  // Only the machine's first namespace may choose an algorithm that is not in this list.
  const allowed = readSysctl("net.ipv4.tcp_allowed_congestion_control")?.split(" ")
  if (allowed?.includes(CONGESTION_CONTROL))
    writeSysctl(HOST_NAMESPACE, "net.ipv4.tcp_congestion_control", CONGESTION_CONTROL, null)
}

const PING_GROUP_MAX = 2_147_483_647

/**
 * Writes Docker's settings for a container in this thread's namespace, with which every user may listen on any port and
 * may ping. A value that the kernel refuses is skipped.
 */
export function setWorkloadSysctls(): void {
  // The kernel refuses a range that ends at a group which the user namespace does not map.
  const lastGroup = outerId("gid", PING_GROUP_MAX) === null ? 0 : PING_GROUP_MAX
  const sysctls = { "net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": `0 ${lastGroup}` }
  for (const [key, value] of Object.entries(sysctls)) tryOr(null, () => writeSysctl(HOST_NAMESPACE, key, value, null))
}
