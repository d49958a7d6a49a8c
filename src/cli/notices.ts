/**
 * The licences of what the executable contains. The build collects them (`scripts/notices`) and puts them here as a
 * constant. It is large, so only `ovl version --licenses` loads this module.
 */
declare const OVL_NOTICES: string | undefined

export interface Notice {
  name: string
  /** Null for code that has no release of its own here. */
  version: string | null
  /** `MIT`. */
  license: string
  text: string
}

/** Null when ovl runs from source. */
export function builtInNotices(): Notice[] | null {
  return typeof OVL_NOTICES === "string" ? (JSON.parse(OVL_NOTICES) as Notice[]) : null
}

const RULE = "=".repeat(80)

/** A list of the components, then the text of each. */
export function noticesText(notices: readonly Notice[]): string {
  const title = ({ name, version, license }: Notice) => `${name}${version === null ? "" : ` ${version}`} (${license})`
  const list = notices.map((notice) => `  ${title(notice)}\n`)
  const texts = notices.map((notice) => `\n${RULE}\n${title(notice)}\n${RULE}\n\n${notice.text.trimEnd()}\n`)
  return ["The executable ovl contains:\n\n", ...list, ...texts].join("")
}
