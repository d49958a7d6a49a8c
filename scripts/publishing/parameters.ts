/** The variables of `make release`. The project has no address and no key of its own, so neither has a default. */

export interface Parameters {
  /** The address of the published folder, without a slash at its end. */
  url: string
  keyName: string
  secretKey: string | null
  tag: string | null
}

/** The address goes into a shell script and the sources of apt and dnf, none of which interprets these characters. */
const PLAIN_URL = /^https?:\/\/([\w.-]+|\[[\da-fA-F:]+\])(:\d+)?(\/[\w.~+%@/-]*)?$/
const USAGE = "hint: make release RELEASE_URL=ADDRESS RELEASE_KEY=FINGERPRINT; see docs/development/publishing.md"

/** An empty variable counts as missing, because a workflow passes an undefined one so. */
export function readParameters(env: NodeJS.ProcessEnv): Parameters {
  const { RELEASE_URL: url, RELEASE_KEY: keyName, RELEASE_SECRET_KEY, RELEASE_TAG } = env
  if (!url) throw new Error(`RELEASE_URL is required: the address at which the folder will be served\n${USAGE}`)
  if (!keyName) throw new Error(`RELEASE_KEY is required: the fingerprint of the key in gpg that signs\n${USAGE}`)
  if (!PLAIN_URL.test(url) || !URL.canParse(url))
    throw new Error("RELEASE_URL must be http[s]://HOST[:PORT][/PATH], without a user, a query, spaces or quotes")
  if (keyName.includes("PRIVATE KEY"))
    throw new Error("RELEASE_KEY takes a fingerprint; an exported key belongs in RELEASE_SECRET_KEY")
  return { url: url.replace(/\/+$/, ""), keyName, secretKey: RELEASE_SECRET_KEY || null, tag: RELEASE_TAG || null }
}

/** Refuses a version with a suffix, as apt would take 1.0.0-rc1 for newer than 1.0.0, and a tag of another version. */
export function checkVersion(version: string, tag: string | null): void {
  if (!/^\d+\.\d+\.\d+$/.test(version)) throw new Error(`the version must be three numbers, and is ${version}`)
  if (tag !== null && tag !== `v${version}`) throw new Error(`RELEASE_TAG must be v${version}, and is ${tag}`)
}
