/** The global option `--tenant`, and `--all-tenants` of the commands that list. */
import { ALL_TENANTS, checkTenantName } from "../model/name-rule.ts"
import { takesTenant } from "../model/tenant-hints.ts"
import type { FlagOption, Origin } from "./option.ts"
import { usageError } from "./usage-error.ts"

/** For a command that lists. */
export function allTenantsOption(path: readonly string[]): { "all-tenants": FlagOption } {
  const variable = ["ovl", ...path, "all_tenants"].join("_").toUpperCase()
  return { "all-tenants": { kind: "flag", description: "Those of all tenants", variable } }
}

/**
 * The tenant of the command's requests, or `*`. An option `tenant` of the command's own wins. A variable and the
 * configuration file also serve other commands. Errors: unknown_option, name_invalid.
 */
export function tenantOfCommand(
  path: readonly string[],
  globals: { values: Record<string, unknown>; origins: Record<string, Origin> },
  own: { values: Record<string, unknown> },
): string | undefined {
  if (takesTenant(path)) {
    const tenant = (own.values.tenant ?? globals.values.tenant) as string | undefined
    return own.values["all-tenants"] ? ALL_TENANTS : tenant === undefined ? undefined : checkTenantName(tenant)
  }
  if (globals.origins.tenant !== "line" || "tenant" in own.values) return undefined
  const hint = "it is for the commands about networks, workloads and services"
  throw usageError("unknown_option", `${path.join(" ")}: --tenant does not apply`, hint)
}
