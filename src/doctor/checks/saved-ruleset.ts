/** Finds unloadable rules of ovl in the file that nftables.service loads at a boot. */
import { readFileSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { type Finding, warning } from "../check.ts"

/** The files of Debian and Arch Linux, of Fedora and RHEL, and of Alpine Linux. */
export const RULESET_FILES = ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf", "/etc/nftables.nft"]
/** Matches a chain that ovl wrote up to 0.6.0, whose rules `nft` cannot read back. */
const FORMER_CHAIN = /^\s*chain OVL-VXLAN \{/m

export function savedRulesetFindings(path: string): Finding[] {
  if (!FORMER_CHAIN.test(tryOr("", () => readFileSync(path, "utf8")))) return []
  const detail = `${path} has rules of an earlier ovl: nft may refuse the whole file, and the host then boots without your firewall`
  return [warning(detail, `save your rules again, and test the file: nft --check --file ${path}`)]
}
