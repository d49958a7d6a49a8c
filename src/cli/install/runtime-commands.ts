/** Implements `ovl install cni|podman` and `ovl uninstall cni|podman`. */
import { lstatSync } from "node:fs"
import { join } from "node:path"
import { nullIfCode } from "../../base/errors.ts"
import { notFound } from "../../model/lookup.ts"
import { ALL_TENANTS, checkName, foldName, qualifiedName } from "../../model/name-rule.ts"
import { CHOICE_FILE, choiceText, DEFAULT_CONFIGS, networkCalled } from "../../plugins/cni/default-network.ts"
import type { ChangedFile, DescribedNetwork } from "../../plugins/containers/network-files.ts"
import { needsCni, networkBackend, podmanVersion } from "../../plugins/podman/version.ts"
import type { BaseContext } from "../context.ts"
import { usageError } from "../usage-error.ts"
import { fileLines, placesOf } from "./file-lines.ts"
import { isPackageInstalled, isProgramPath, PACKAGED_PROGRAM } from "./installed-files.ts"
import { installIntegration, integrationFor, uninstallIntegration } from "./integrations.ts"
import { readManifest } from "./manifest.ts"

export type RuntimeName = "cni" | "podman"

type RuntimeContext = BaseContext & {
  options: { "dry-run": boolean; root: string | undefined }
}

const NO_NETWORK = "none"

const CNI_BACKEND =
  'to use the networks, write network_backend = "cni" below [network] in /etc/containers/containers.conf, and create containers again that were made before'

/**
 * Installs the integration for CNI or Podman. `defaultNetworks` are the values of `--default-network`; without any, the
 * earlier choice stays.
 */
export async function installRuntime(
  context: RuntimeContext,
  runtime: RuntimeName,
  defaultNetworks: readonly string[],
): Promise<void> {
  const { root, dryRun } = await placesOf(context, "install", "to write to /etc and /opt")
  const version = runtime === "podman" && root === "" ? podmanVersion() : null
  const isByCni = version !== null && needsCni(version)
  const files = integrationFor(isByCni ? "cni" : runtime)
  const networks = root === "" ? await networksOrNull(context) : null
  const changes = installIntegration(files, programPath(root), networks, {
    root,
    dryRun,
    socket: context.settings.socket,
    given: new Map(
      defaultNetworks.length > 0 ? [[CHOICE_FILE, choiceText(chosen(defaultNetworks, networks), true)]] : [],
    ),
  })
  report(context, changes, dryRun)
  if (isByCni && networkBackend() !== "cni")
    context.notice(`Podman ${version} has no network plugins, so it uses ovl by CNI: ${CNI_BACKEND}`)
  if (networks === null) context.notice("the daemon writes a file for each network when it runs")
}

/**
 * Returns the tenant-qualified names of the chosen default networks. Without a daemon, only the form of the names is
 * checked. Errors: option_value_invalid, name_invalid, network_not_found.
 */
function chosen(names: readonly string[], networks: readonly DescribedNetwork[] | null): string[] {
  if (names.length === 1 && names[0] === NO_NETWORK) return []
  if (names.length > DEFAULT_CONFIGS.length || new Set(names.map(foldName)).size < names.length)
    throw usageError(
      "option_value_invalid",
      `--default-network: ${names.join(", ")}: at most ${DEFAULT_CONFIGS.length} different networks are allowed`,
      "name one network, or two for containerd's max_conf_num = 2",
    )
  return names.map((name) => {
    if (networks === null) return checkName(name, "network")
    const network = networkCalled(networks, name)
    if (!network) throw notFound("network", name, networks.map(qualifiedName))
    return qualifiedName(network)
  })
}

export async function uninstallRuntime(context: RuntimeContext, runtime: RuntimeName): Promise<void> {
  const { root, dryRun } = await placesOf(context, "uninstall", "to write to /etc and /opt")
  const changes = uninstallIntegration(integrationFor(runtime), { root, dryRun })
  report(context, changes, dryRun)
}

function report(context: RuntimeContext, files: ChangedFile[], dryRun: boolean): void {
  context.writeResult({ files, dryRun }, () => fileLines(files, dryRun))
  if (files.length === 0) context.notice("nothing to change")
  else if (dryRun) context.notice("nothing was changed")
}

async function networksOrNull(context: RuntimeContext) {
  const client = await context.client()
  return client.of(ALL_TENANTS).list("networks").catch(nullIfCode("no_daemon"))
}

/**
 * Returns the path that the plugin links point to: the installed program, so that the links survive an upgrade, or else
 * the running program.
 */
function programPath(root: string): string {
  const isCopy = (path: string) =>
    isProgramPath(path) && lstatSync(join(root, path), { throwIfNoEntry: false })?.isFile()
  const copy = readManifest(root)?.files.findLast(({ path }) => isCopy(path))?.path
  return copy ?? (isPackageInstalled(root) ? PACKAGED_PROGRAM : process.execPath)
}
