/** The global option `--tenant`, and `--all-tenants` of the commands that list. */
import { ALL_TENANTS, checkTenantName } from "../model/name-rule.ts"
import { takesTenant } from "../model/tenants/tenant-hints.ts"
import type { BaseContext } from "./context.ts"
import type { FlagOption } from "./option.ts"
import type { ResolvedOptions } from "./parse/resolve-options.ts"
import { usageError } from "./usage-error.ts"

/** Returns the `--all-tenants` option of a command that lists objects. */
export function allTenantsOption(path: readonly string[]): { "all-tenants": FlagOption } {
  const variable = ["ovl", ...path, "all_tenants"].join("_").toUpperCase()
  return { "all-tenants": { kind: "flag", description: "Those of all tenants", variable } }
}

/**
 * Returns the tenant of the command's requests, or `*` for all tenants. A command's own `tenant` option overrides the
 * global one. A command without tenants refuses `--tenant` only on the command line, because a variable and the
 * configuration file also serve other commands. Errors: unknown_option, options_conflict, name_invalid.
 */
export function tenantOfCommand(
  path: readonly string[],
  globals: ResolvedOptions,
  own: ResolvedOptions,
): string | undefined {
  if (takesTenant(path)) {
    const tenant = (own.values.tenant ?? globals.values.tenant) as string | undefined
    if (own.values["all-tenants"] && globals.origins.tenant !== "line") return ALL_TENANTS
    if (own.values["all-tenants"] && own.origins["all-tenants"] === "line")
      throw usageError("options_conflict", "--all-tenants cannot be combined with --tenant", "leave one of them out")
    return tenant === undefined ? undefined : checkTenantName(tenant)
  }
  if (globals.origins.tenant !== "line" || "tenant" in own.values) return undefined
  const hint = "it is for the commands about networks, workloads and services"
  throw usageError("unknown_option", `${path.join(" ")}: --tenant does not apply`, hint)
}

/**
 * Warns that OVL_TENANT or the configuration key `tenant` is ignored by a command that grants access to the tenants of
 * its own `--tenant`. The warning says what was granted instead, also with `--quiet`.
 */
export function warnOfUnusedTenant(
  context: BaseContext & { options: { tenant: readonly string[] } },
  granted: string,
  hint: string,
): void {
  // If the command's own `--tenant` is not given, `sources.tenant` is the source of the global option.
  const unused = context.options.tenant.length === 0 && context.sources.tenant
  if (!unused) return
  context.warnOf([{ message: `${granted}: only --tenant applies, not ${unused}`, hint }], { evenIfQuiet: true })
}
