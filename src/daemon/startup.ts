/** The daemon's options, and what all steps of its start share. */
import type { Components } from "../agent/components.ts"
import type { StoreChoice } from "../agent/host/etcd-store.ts"
import type { ConsulSettings } from "../api/consul/endpoint.ts"
import type { Log } from "../base/log.ts"
import type { AuditSettings } from "./audit/audit.ts"
import type { BackupSchedule } from "./backup/backup-schedule.ts"
import type { RestoreRequest } from "./restore/restore-backup.ts"

export interface DaemonOptions {
  mode: "serve" | "join"
  /** Null: the host name. */
  name: string | null
  /** The VTEP address; null: the source address of the default route. */
  advertise: string | null
  /** Subnet of the egress bridge; null: the first free one. */
  egressSubnet: string | null
  dataDir: string
  runDir: string
  /** `ADDR:PORT`, or null for none. */
  http: string | null
  /** `ADDR:PORT` of a further listener of the API, with TLS and a token at any address. */
  https?: string | undefined
  /** `ADDR:PORT` of the name server for `consul.`. */
  dns?: string
  /** A loopback address of `http` is treated like any other. */
  httpRequiresToken?: boolean
  bind: string
  kvPrefix: string
  servers: string[]
  /** Whether a new node joins as server. */
  server: boolean
  token: string | null
  /** Whether this node is behind NAT; left out: detected. */
  nat?: boolean
  /** Where nodes behind NAT reach this one; left out: at its VTEP address. */
  publicAddress?: string
  /** The port that is forwarded from there to that of `bind`; left out: the same, or as members dial it. */
  publicPort?: number
  /** Whether this node may leave a blocked path for another one. Default: true. */
  fallback?: boolean
  /** Left out: the cluster keeps its setting. */
  secureByDefault?: boolean
  /** Left out: the store of the data directory, or the embedded one. */
  store?: StoreChoice
  /** A backup to restore into the empty data directory first. */
  restore?: RestoreRequest | null
  /** Scheduled backups; null: none. */
  backups?: BackupSchedule | null
  /** A backup without a leader is saved only through this node's Unix socket. */
  staleBackupNeedsSocket?: boolean
  /** Docker's API socket, which need not exist; null or left out: no networks for Docker. */
  docker?: string | null
  /** Settings of the Consul-compatible API. */
  consul?: Partial<ConsulSettings>
  audit: AuditSettings
  /** Called after `ovl leave`, before the host is cleaned up. Must not reject. */
  onLeft: () => Promise<void>
  out: (line: string) => void
  log: Log
}

export interface Startup {
  options: DaemonOptions
  /** Every step adds what it has opened, so that it is closed when a later step fails. */
  components: Components
  /** Stops the daemon with this exit status: after a signal, a failure or `ovl leave`. */
  stop: (status: number) => void
  /** Resolves at the first call of `stop`. */
  stopped: Promise<number>
}
