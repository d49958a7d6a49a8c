/** `ovl install cni|podman` and `ovl uninstall cni|podman`. */
import { lstatSync } from "node:fs"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { ALL_TENANTS } from "../../model/name-rule.ts"
import type { ChangedFile } from "../../plugins/containers/network-files.ts"
import { needsCni, networkBackend, podmanVersion } from "../../plugins/podman/version.ts"
import type { Context } from "../context.ts"
import { requireRoot } from "../preconditions.ts"
import { fileLines, rootOf } from "./file-lines.ts"
import { isPackageInstalled, isProgramPath, PACKAGED_PROGRAM } from "./installed-files.ts"
import { installIntegration, integrationFor, uninstallIntegration } from "./integrations.ts"
import { readManifest } from "./manifest.ts"

export type RuntimeName = "cni" | "podman"

type RuntimeContext = Pick<Context, "io" | "settings" | "client" | "notice" | "writeResult"> & {
  options: { "dry-run": boolean; root: string | undefined }
}

const CNI_BACKEND =
  'to use the networks, write network_backend = "cni" below [network] in /etc/containers/containers.conf, and create containers again that were made before'

export async function installRuntime(context: RuntimeContext, runtime: RuntimeName): Promise<void> {
  const { root, dryRun } = await placesOf(context, "install")
  const version = runtime === "podman" && root === "" ? podmanVersion() : null
  const isByCni = version !== null && needsCni(version)
  const files = integrationFor(isByCni ? "cni" : runtime)
  const networks = root === "" ? await networksOrNull(context) : null
  const changes = installIntegration(files, programPath(root), networks, {
    root,
    dryRun,
    socket: context.settings.socket,
  })
  report(context, changes, dryRun)
  if (isByCni && networkBackend() !== "cni")
    context.notice(`Podman ${version} has no network plugins, so it uses ovl by CNI: ${CNI_BACKEND}`)
  if (networks === null) context.notice("the daemon writes a file for each network when it runs")
}

export async function uninstallRuntime(context: RuntimeContext, runtime: RuntimeName): Promise<void> {
  const { root, dryRun } = await placesOf(context, "uninstall")
  const changes = uninstallIntegration(integrationFor(runtime), { root, dryRun })
  report(context, changes, dryRun)
}

async function placesOf({ options, io }: RuntimeContext, command: string): Promise<{ root: string; dryRun: boolean }> {
  const root = rootOf(options.root, io.cwd())
  const dryRun = options["dry-run"]
  if (root === "" && !dryRun) {
    requireRoot(io, command, "to write to /etc and /opt")
    const { refuseOnLabHost } = await import("../../lab/lock.ts")
    refuseOnLabHost(command, "it shares the machine's file system")
  }
  return { root, dryRun }
}

function report(context: RuntimeContext, files: ChangedFile[], dryRun: boolean): void {
  context.writeResult({ files, dryRun }, () => fileLines(files, dryRun))
  if (files.length === 0) context.notice("nothing to change")
  else if (dryRun) context.notice("nothing was changed")
}

async function networksOrNull(context: RuntimeContext) {
  const client = await context.client()
  return client
    .of(ALL_TENANTS)
    .list("networks")
    .catch((error) => {
      if (error instanceof OvlError && error.code === "no_daemon") return null
      throw error
    })
}

/** The installed program, so that the link survives an upgrade; otherwise the running one. */
function programPath(root: string): string {
  const isCopy = (path: string) =>
    isProgramPath(path) && lstatSync(join(root, path), { throwIfNoEntry: false })?.isFile()
  const copy = readManifest(root)?.files.findLast(({ path }) => isCopy(path))?.path
  return copy ?? (isPackageInstalled(root) ? PACKAGED_PROGRAM : process.execPath)
}
