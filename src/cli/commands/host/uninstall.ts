import { dirname, resolve } from "node:path"
import { defineCommand } from "../../command.ts"
import { consentOption, requireConsent } from "../../consent.ts"
import { DATA_DIR_OPTION } from "../../daemon/options.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { progressOf } from "../../render/progress.ts"
import { fileLines, placesOf } from "../../install/file-lines.ts"

export const uninstall = defineCommand({
  path: ["uninstall"],
  task: "Nodes",
  summary: "Remove the service and the files of `ovl install`",
  details:
    "Stops and disables the service, stops the workloads, removes all that ovl created in the kernel, and removes the installed files. Files changed since then are kept and listed. The node stays in its cluster: run `ovl leave` first, or `ovl node rm` on another node. The data directory stays, unless --purge is given. If that has the last copy of a cluster with other nodes, networks or keys, the command asks first; a script needs --yes.",
  examples: [
    { what: "Leave the cluster and remove everything", line: "ovl leave && sudo ovl uninstall --purge" },
    { what: "Show what would be removed", line: "ovl uninstall --dry-run" },
    { what: "Remove only the networks of CNI runtimes", line: "sudo ovl uninstall cni" },
  ],
  arguments: {
    runtime: {
      name: "cni|podman",
      description: "Remove only what `ovl install` with this word has installed",
      optional: true,
      choices: ["cni", "podman"],
    },
  },
  options: {
    purge: { kind: "flag", config: NO_CONFIG_KEY, description: "Remove the data directory too" },
    yes: consentOption("OVL_UNINSTALL_YES", "Do not ask before --purge deletes the last copy of a cluster"),
    "dry-run": { kind: "flag", config: NO_CONFIG_KEY, description: "Show what would be removed, and change nothing" },
    root: {
      kind: "text",
      value: "DIR",
      config: NO_CONFIG_KEY,
      description: "The --root that was given to `ovl install`",
    },
    "data-dir": DATA_DIR_OPTION,
  },
  async run(context) {
    const { options, settings, io } = context
    const { runtime } = context.arguments
    if (runtime === "cni" || runtime === "podman") {
      context.warnIgnored(["purge", "data-dir"], `uninstall ${runtime} leaves the node and its data`)
      const { uninstallRuntime } = await import("../../install/runtime-commands.ts")
      return uninstallRuntime(context, runtime)
    }
    context.warnIgnored(["socket"], "uninstall stops the installed service")
    const { root, dryRun } = await placesOf(context, "uninstall", "to remove system files and interfaces")
    const { uninstall: removeInstallation } = await import("../../install/uninstall.ts")
    const { systemdOf } = await import("../../install/systemd.ts")
    const progress = progressOf(context)
    const done = await progress.track(
      removeInstallation({
        root,
        purge: options.purge,
        dryRun,
        dataDir: resolve(io.cwd(), options["data-dir"]),
        runDir: resolve(io.cwd(), settings.runDir),
        systemd: systemdOf(io),
        async beforePurge(directories) {
          if (!io.isRoot || (options.yes && !dryRun)) return
          const { lossAfterStop, lossOfLastCopy } = await import("../../daemon/last-copy.ts")
          const loss = (await lossOfLastCopy(directories)) ?? (dryRun ? null : await lossAfterStop(directories))
          if (!loss) return
          const objects = [`data in ${directories.dataDir}`, ...loss.objects]
          if (dryRun) context.notice(`${loss.reason}; would remove:`, ...objects.map((each) => `  ${each}`))
          else requireConsent(context, { ...loss, objects, option: "--yes" })
        },
        async cleanUp(directories) {
          const { cleanUpHost } = await import("../../../daemon/cleanup.ts")
          await cleanUpHost({
            ...directories,
            uninstalls: true,
            progress: progress.step,
            warn: (text) => context.warn(text, { evenIfQuiet: true }),
          })
        },
      }),
    )
    if (root !== "") context.warnIgnored(["purge"], "no data is removed with --root")
    if (done.dataDir !== resolve(io.cwd(), options["data-dir"]))
      context.warnIgnored(["data-dir"], `the installed service has the data directory ${done.dataDir}`)
    context.writeResult({ ...done, dryRun }, () => text(done, dryRun))
    const { savedRuleWarnings } = await import("../../install/saved-rules.ts")
    context.warnOf(savedRuleWarnings(root), { evenIfQuiet: true })
    if (done.files.every(({ action }) => action === "kept")) context.notice("nothing is installed")
    if (dryRun) context.notice("nothing was changed")
    else if (done.data === "kept") context.notice(`the data directory ${done.dataDir} was kept; --purge removes it`)
  },
})

function text(
  { files, service, kernel, data, dataDir }: Awaited<ReturnType<typeof import("../../install/uninstall.ts").uninstall>>,
  dryRun: boolean,
): string {
  const created = "workloads, interfaces, rules and namespaces of ovl"
  const removed = files.some(({ path }) => dirname(path) === dataDir) ? `ovl's data in ${dataDir}` : dataDir
  const rest = [
    ...(service === "stopped" ? [{ path: "ovl.service", action: "stopped", why: null }] : []),
    ...(kernel === "cleared" ? [{ path: created, action: "removed", why: null }] : []),
    ...(data === "removed" ? [{ path: removed, action: "removed", why: null }] : []),
  ]
  return fileLines([...rest, ...files], dryRun)
}
