/** Version of the program. The build defines the constants; they are missing when ovl runs from source. */
declare const OVL_VERSION: string | undefined
declare const OVL_COMMIT: string | undefined

/** The version in package.json, such as `0.1.0`; `0.0.0-source` when run from source. */
export const VERSION = typeof OVL_VERSION === "string" ? OVL_VERSION : "0.0.0-source"

/** The short commit that the executable was built from, or "" where that is not known. */
export const COMMIT = typeof OVL_COMMIT === "string" ? OVL_COMMIT : ""

/** Whether the release of another program, such as `6.1.0-18-amd64`, is `first` or later by its first two numbers. */
export function isReleaseAtLeast(release: string, first: string): boolean {
  return Bun.semver.satisfies(`${/^\d+\.\d+/.exec(release)?.[0]}.0`, `>=${first}`)
}
