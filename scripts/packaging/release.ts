import type { Notice } from "../../src/cli/notices.ts"
import type { PlatformName } from "./platforms.ts"

/** What a package is made from. */
export interface Release {
  version: string
  platform: PlatformName
  /** Path of the executable. */
  program: string
  /** Time stamp of all files, in seconds: that of the commit, so that the same sources give the same packages. */
  epoch: number
  notices: readonly Notice[]
}
