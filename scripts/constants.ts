/** The constants that the build puts into the executable. */
import type { Notice } from "../src/cli/notices.ts"
import { ROOT } from "./compile.ts"
import { bundlePage } from "./page.ts"

export async function programConstants(
  version: string,
  commit: string,
  notices: readonly Notice[],
): Promise<Record<string, string>> {
  const page = await bundlePage(ROOT)
  return { OVL_VERSION: version, OVL_COMMIT: commit, OVL_PAGE: page.constant, OVL_NOTICES: JSON.stringify(notices) }
}
