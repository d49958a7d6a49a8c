/** The call about backups: a row of `METHODS`. */
import * as z from "zod"
import { lastBackupSchema } from "../../model/store/last-backup.ts"
import { method, revisionSchema } from "../rpc/schemas.ts"

export const BACKUP_METHODS = {
  /** Records a completed backup. The called server writes the record as an ordinary write to the store. */
  recordBackup: method({
    requires: "admin",
    params: lastBackupSchema,
    answer: z.object({ revision: revisionSchema }),
    decidedBy: "any",
    repeatable: true,
  }),
}
