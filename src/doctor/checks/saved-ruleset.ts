/** Finds ovl's rules in the file that nftables.service loads at a boot. */
import { readFileSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { type Finding, warning } from "../check.ts"

/** The files of Debian and Arch Linux, of Fedora and RHEL, and of Alpine Linux. */
export const RULESET_FILES = ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf", "/etc/nftables.nft"]
/** Matches a table or chain that only ovl writes. The chain OVL-USER and its table may be the administrator's. */
const OWN_OBJECT = /^\s*(table (inet|bridge) ovl|chain OVL-INPUT) \{/m

export function savedRulesetFindings(path: string): Finding[] {
  if (!OWN_OBJECT.test(tryOr("", () => readFileSync(path, "utf8")))) return []
  const detail = `${path} has rules of ovl: nft may refuse the whole file, and the host then boots without your firewall`
  return [warning(detail, `save only your own tables there, and test the file: nft --check --file ${path}`)]
}
