/**
 * A place in the log of a store in etcd. After etcd is restored from a backup, revisions, terms and numbers of records
 * are used a second time, but the lease of a term's leader is not.
 */
import * as z from "zod"

export const logPositionSchema = z.object({ term: z.int(), lease: z.string(), record: z.int() })
export type LogPosition = z.infer<typeof logPositionSchema>

/** The log as far as this server has applied it. */
export interface LogHistory {
  position(): LogPosition
  /** False if the position is later than this server's, or was lost. */
  includes(position: LogPosition): boolean
}
