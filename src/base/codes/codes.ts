/**
 * Every code of an error, or of a problem in `ovl status`. Scripts rely on the codes; `ovl explain CODE` describes
 * them. The compiler accepts no other code in an `OvlError`.
 */
import { nearest } from "../nearest.ts"
import { API_CODES } from "./api.ts"
import { BACKUP_CODES } from "./backup.ts"
import { SERVICE_CODES } from "./services.ts"
import { CLUSTER_CODES } from "./cluster.ts"
import { COMMAND_LINE_CODES } from "./command-line.ts"
import { CONTAINER_CODES } from "./containers.ts"
import { DOCKER_CODES } from "./docker.ts"
import { ETCD_CODES } from "./etcd.ts"
import { FILE_CODES } from "./files.ts"
import { HEALTH_CODES } from "./health.ts"
import { JOINING_CODES } from "./joining.ts"
import { KERNEL_CODES } from "./kernel.ts"
import { LAB_CODES } from "./labs.ts"
import { NETWORK_CODES } from "./networks.ts"
import { PEER_CODES } from "./peers.ts"
import { REGISTRY_CODES } from "./registry.ts"
import type { CodeRow, CodeTable } from "./row.ts"
import { ROUTE_CODES } from "./routes.ts"
import { RULE_CODES } from "./rules.ts"
import { INSTALL_CODES } from "./install.ts"
import { STORE_CODES } from "./store.ts"
import { TUNNEL_CODES } from "./tunnel.ts"
import { VALUE_CODES } from "./values.ts"
import { WIREGUARD_CODES } from "./wireguard.ts"
import { WORKLOAD_CODES } from "./workloads.ts"
import { NAME_CODES } from "./names.ts"

export type { CodeRow } from "./row.ts"

export interface CodeSubject {
  /** The heading of a group of error codes, such as `Networks`. */
  title: string
  codes: CodeTable
}

/** The subjects of the codes, in the order in which a new user meets them. */
const SUBJECTS = [
  { title: "Command line", codes: COMMAND_LINE_CODES },
  { title: "Files and configuration", codes: FILE_CODES },
  { title: "Values", codes: VALUE_CODES },
  { title: "Networks", codes: NETWORK_CODES },
  { title: "Workloads and endpoints", codes: WORKLOAD_CODES },
  { title: "Services", codes: SERVICE_CODES },
  { title: "Rules and flows", codes: RULE_CODES },
  { title: "Routes", codes: ROUTE_CODES },
  { title: "Records and zones", codes: NAME_CODES },
  { title: "WireGuard clients", codes: WIREGUARD_CODES },
  { title: "Docker", codes: DOCKER_CODES },
  { title: "Container runtimes", codes: CONTAINER_CODES },
  { title: "Encryption and NAT", codes: TUNNEL_CODES },
  { title: "Health", codes: HEALTH_CODES },
  { title: "Joining", codes: JOINING_CODES },
  { title: "Installation and audit", codes: INSTALL_CODES },
  { title: "Daemon and cluster", codes: CLUSTER_CODES },
  { title: "Between nodes", codes: PEER_CODES },
  { title: "Keys, values and the store", codes: STORE_CODES },
  { title: "The store on etcd", codes: ETCD_CODES },
  { title: "Consul's service registry", codes: REGISTRY_CODES },
  { title: "Backup", codes: BACKUP_CODES },
  { title: "API and listeners", codes: API_CODES },
  { title: "Kernel", codes: KERNEL_CODES },
  { title: "Labs", codes: LAB_CODES },
] as const satisfies readonly CodeSubject[]

export const CODE_SUBJECTS: readonly CodeSubject[] = SUBJECTS

/** The union of all code tables. The conditional types below distribute over it. */
type Tables = (typeof SUBJECTS)[number]["codes"]
type RowsOf<Table> = Table extends CodeTable ? keyof Table : never
/** A row `linux_*` stands for all codes that begin with `linux_`. */
type CodesOf<Row> = Row extends `${infer Family}*` ? `${Family}${string}` : Row

/** Every code that ovl gives to an error or to a problem of `ovl status`. */
export type ErrorCode = CodesOf<RowsOf<Tables>> & string

/** The description (`CodeRow`) of an error code, as a type. */
export type RowOf<Code, Table = Tables> = Table extends CodeTable
  ? { [Row in keyof Table]: Code extends CodesOf<Row> ? Table[Row] : never }[keyof Table]
  : never

/** The kinds that the row of a code allows. */
export type KindOf<Code extends ErrorCode> = RowOf<Code>["kinds"][number]

/** Returns all codes. A code that ends in `*` stands for all codes with that prefix. */
export function allCodes(): string[] {
  return CODE_SUBJECTS.flatMap(({ codes }) => Object.keys(codes))
}

/** Returns the description of a code, or undefined for an unknown code. */
export function findCode(code: string): CodeRow | undefined {
  for (const { codes } of CODE_SUBJECTS) {
    if (Object.hasOwn(codes, code) && !code.endsWith("*")) return codes[code]
    const family = Object.keys(codes).find((each) => each.endsWith("*") && matchesPrefix(code, each.slice(0, -1)))
    if (family !== undefined) return codes[family]
  }
  return undefined
}

function matchesPrefix(code: string, beginning: string): boolean {
  return code.startsWith(beginning) && /^[a-z0-9]+$/.test(code.slice(beginning.length))
}

/** The most similar code, for suggestions. */
export function codeNear(input: string): string | undefined {
  const folded = input.toLowerCase().replaceAll("-", "_")
  const codes = allCodes()
  return nearest(folded, codes) ?? codes.find((code) => folded.length >= 3 && code.includes(folded))
}
