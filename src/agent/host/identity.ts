/**
 * The node's identity, `node.json` in its data directory. It holds the node's private key and is readable by root only.
 * A data directory with an identity belongs to a cluster and is always resumed, never overwritten.
 */
import { chmodSync, mkdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { parseJson } from "../../base/json.ts"
import { dataDisk } from "../../linux/disk-thread.ts"
import { roleSchema } from "../../model/nodes/node.ts"
import { underlayDeviceSchema } from "../../model/nodes/underlay-device.ts"
import { recoverySchema } from "../../model/store/recovery.ts"
import type { ClusterIdentity, NodeCredentials, RecoveryWitness } from "../../transport/peer.ts"
import { fingerprint } from "../../transport/tls/certificates.ts"
import { replacement } from "./atomic-files.ts"
import { DATA_FILES } from "./data-files.ts"

/** Bits that keep older versions from starting, which reject a `format` that they do not know. */
const MARKS = {
  /** The cluster uses the tunnel. Version 0.1 would send the frames of secure networks unencrypted. */
  tunnel: 1,
  /**
   * A network, node or service record uses a newer feature. Version 0.2 would program that record wrongly, and damage
   * it as the leader.
   */
  records: 2,
  /** The store is in etcd. Version 0.2 would continue alone on this server's copy. */
  etcd: 4,
  /**
   * A record needs version 0.4. Version 0.3 would ignore the record, and as the leader would not finish a stage or a
   * rotation.
   */
  newerRecords: 8,
  /** A record needs version 0.5. Version 0.4 would drop its new settings, or fail on a rule to `net:consul`. */
  recordsOf05: 16,
  /** A record needs version 0.6. As a server, version 0.5 would leave the containers of `--proxy-labels` out of the catalog. */
  recordsOf06: 32,
}
type Mark = keyof typeof MARKS

/** A node remembers the fingerprints of at most this many replaced authorities. */
const FORMER_AUTHORITIES_MAX = 64

const certifiedKeySchema = z.object({ certPem: z.string(), keyPem: z.string(), caPem: z.string() })

const identitySchema = z.object({
  /** The file's format: 1 plus the sum of the `MARKS` that are set. */
  format: z.int().min(1).max(64),
  nodeId: z.string(),
  name: z.string(),
  role: roleSchema,
  clusterId: z.string(),
  recoveryEpoch: z.int(),
  /** The recovery for which this server has stopped serving. */
  supersededBy: recoverySchema.optional(),
  /** True from the moment that a former server joins again, or a client becomes a server, until its store has caught up. */
  isRejoining: z.boolean().optional(),
  /** True on a server that has joined as a client, and whose command line may still be that of a client. */
  wasClient: z.boolean().optional(),
  kvPrefix: z.string(),
  address: z.string(),
  /** The device of the node's address. Older versions drop the field. */
  underlay: underlayDeviceSchema.optional(),
  /** `ADDR:PORT` that the servers advertise, as last received. */
  servers: z.array(z.string()),
  /** `ServerDirectory` keeps its state in `knownServers` and `joinAddresses`. Older versions drop both fields. */
  knownServers: z
    .array(
      z.object({ id: z.string(), name: z.string(), addresses: z.array(z.string()), working: z.string().nullable() }),
    )
    .optional(),
  joinAddresses: z.array(z.string()).optional(),
  /** The servers whose removal this client has seen, each with the recovery epoch of that time. */
  removedServers: z.array(z.object({ id: z.string(), recoveryEpoch: z.int() })).optional(),
  /** The URL of the store, on a server whose store is not embedded. */
  store: z.string().optional(),
  ...certifiedKeySchema.shape,
  /**
   * Present while the certificate authority is being replaced. `serverKeys` is copied from the rotation's record;
   * `next` is the new certificate and key, which are not in use yet.
   */
  rotation: z
    .object({ oldCaPem: z.string(), serverKeys: z.record(z.string(), z.string()), next: certifiedKeySchema.optional() })
    .optional(),
  /** Fingerprints of replaced authorities. A token of such an authority may be left over in a configuration. */
  formerAuthorities: z.array(z.string()).optional(),
  /**
   * A server's certificate from before the first rotation after a recovery. The former servers trust no later one. It
   * serves only to announce the recovery to them.
   */
  retiredKey: certifiedKeySchema.extend({ recoveryEpoch: z.int() }).optional(),
})
export type Identity = z.infer<typeof identitySchema>

/**
 * Loads the node's identity; null if none exists yet. Throws `identity_corrupt` for an invalid file, which is never
 * overwritten.
 */
export function loadIdentity(dataDir: string): Identity | null {
  const path = join(dataDir, DATA_FILES.identity.path)
  let text: string
  try {
    text = readFileSync(path, "utf8")
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null
    throw dataDirError(dataDir, error)
  }
  const identity = parseJson(identitySchema, text)
  if (identity) return identity
  throw new OvlError("identity_corrupt", `cannot start: ${path} is not a valid identity file`, {
    hint: "restore it from a copy of that file. The only server must keep its directory, which holds the cluster. For another node, `ovl node rm` on a server removes it with its endpoints; `ovl down --all` stops the workloads here and deletes this node's data; then join again",
  })
}

export function saveIdentity(dataDir: string, identity: Identity): void {
  try {
    dataDisk.write(
      replacement(join(dataDir, DATA_FILES.identity.path), `${JSON.stringify(identity, null, 2)}\n`, 0o600),
    )
  } catch (error) {
    throw dataDirError(dataDir, error)
  }
}

/** Saves the changed fields to the file, and only then updates `identity`. Returns whether anything changed. */
export function changeIdentity(dataDir: string, identity: Identity, fields: Partial<Identity>): boolean {
  const changed = { ...identity, ...fields }
  if (Bun.deepEquals(changed, identity)) return false
  saveIdentity(dataDir, changed)
  Object.assign(identity, fields)
  return true
}

/** Returns the fingerprints of former authorities, extended by the authority certificates in `replaced`. */
export function formerAuthoritiesWith({ formerAuthorities = [] }: Identity, replaced: readonly string[]): string[] {
  return [...new Set([...formerAuthorities, ...replaced.map(fingerprint)])].slice(-FORMER_AUTHORITIES_MAX)
}

/** Returns the identity of a server whose store is in etcd at `url`. */
export function withStore(identity: Identity, url: string): Identity {
  return { ...identity, format: ((identity.format - 1) | MARKS.etcd) + 1, store: url }
}

export function hasMark({ format }: Identity, mark: Mark): boolean {
  return ((format - 1) & MARKS[mark]) !== 0
}

export function setMark(dataDir: string, identity: Identity, mark: Mark, isSet: boolean): void {
  if (hasMark(identity, mark) === isSet) return
  changeIdentity(dataDir, identity, { format: identity.format + (isSet ? MARKS[mark] : -MARKS[mark]) })
}

/** Creates the directory with mode 0700. Throws `dir_unusable`. */
export function ensurePrivateDir(dir: string): void {
  try {
    mkdirSync(dir, { recursive: true, mode: 0o700 })
    chmodSync(dir, 0o700)
  } catch (error) {
    throw dataDirError(dir, error)
  }
}

/** Explains a failed write below `dir`. */
export function dataDirError(dir: string, cause: unknown): OvlError {
  const code = (cause as NodeJS.ErrnoException).code ?? "unknown"
  if (code === "ENOSPC")
    return new OvlError("disk_full", `cannot write to ${dir}: no space left on the device`, {
      hint: "free some disk space",
      cause,
    })
  if (code === "EROFS")
    return new OvlError("data_read_only", `cannot write to ${dir}: the file system is read-only`, {
      hint: "mount it read-write, or choose another directory with --data-dir or --run-dir",
      cause,
    })
  if (code === "EACCES" || code === "EPERM")
    return new OvlError("dir_unusable", `cannot use ${dir}: permission denied`, {
      kind: "forbidden",
      hint: "run it as root, or choose another directory with --data-dir or --run-dir",
      cause,
    })
  const why = code === "ENOTDIR" || code === "EEXIST" ? "not a directory" : code
  return new OvlError("dir_unusable", `cannot use ${dir}: ${why}`, {
    hint: "use a directory that root can write to, or choose another with --data-dir or --run-dir",
    cause,
  })
}

/** Returns the certificate, key and trusted authorities for connections to other nodes. */
export function credentialsOf({ certPem, keyPem, caPem, rotation }: Identity): NodeCredentials {
  const others = [rotation?.oldCaPem, rotation?.next?.caPem].flatMap((each) => (each && each !== caPem ? [each] : []))
  return { cert: certPem, key: keyPem, ca: caPem, ...(others.length > 0 && { alsoTrusted: others }) }
}

/**
 * Returns the cluster identity for greetings. Its recovery epoch is read at each use, because a recovery may increment
 * it while the daemon is running.
 */
export function clusterIdentity(identity: Identity, witness?: RecoveryWitness): ClusterIdentity {
  return {
    witness,
    clusterId: identity.clusterId,
    get recoveryEpoch() {
      return identity.recoveryEpoch
    },
  }
}
