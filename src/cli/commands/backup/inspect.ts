import { backupFile, PASSPHRASE_FILE_OPTION, readSecret } from "../../backup-secret.ts"
import { defineCommand } from "../../command.ts"
import { alignedFacts, relativeTime } from "../../render/text.ts"

export const backupInspect = defineCommand({
  path: ["backup", "inspect"],
  task: "Nodes",
  summary: "Check a backup and show what it contains",
  details:
    "With the passphrase or private key, checks the whole file. Without it, shows how the file is encrypted, and for a file with recipients also its cluster, revision and time. Requires no daemon; beside one, it also warns if the authority has been replaced since.",
  examples: [
    { what: "Show how it is encrypted", line: "ovl backup inspect cluster.age" },
    { what: "Check everything", line: "ovl backup inspect cluster.age --passphrase-file passphrase" },
  ],
  arguments: { file: { name: "FILE", description: "A backup" } },
  options: { "passphrase-file": PASSPHRASE_FILE_OPTION },
  async run(context) {
    const { file } = context.arguments
    const secretFile = context.options["passphrase-file"]
    const { openBackup, readHeader } = await import("../../../backup/encryption.ts")
    const blob = backupFile(file)
    const { sealedWith, facts } = await readHeader(blob)
    const sealed = { file, sealedWith, size: blob.size }
    const ago = (time: string) => `${time} (${relativeTime(time, context.now())})`
    if (secretFile === undefined) {
      context.writeResult({ ...sealed, ...facts }, () =>
        alignedFacts([
          ...(facts
            ? ([
                ["cluster", facts.cluster],
                ["revision", String(facts.revision)],
                ["made", ago(facts.time)],
              ] as [string, string][])
            : []),
          ["sealed", `with a ${sealedWith}; --passphrase-file shows the content`],
          ["size", `${blob.size} bytes`],
        ]),
      )
      return
    }
    const { backupDocument, inspectContents } = await import("../../../backup/contents.ts")
    const { PART_PLURALS } = await import("../../../model/resources.ts")
    const content = await openBackup(blob, await readSecret(context.io, secretFile))
    const info = await inspectContents(content())
    const clients = info.nodesInCluster.filter(({ role }) => role === "client").map(({ name }) => name)
    const { describeClient } = await import("../../../model/wireguard/client-access.ts")
    const wireguard = info.wireguardClients.map((each) => describeClient(each, each.node))
    context.writeResult({ ...sealed, ...backupDocument(info) }, () =>
      alignedFacts([
        ["cluster", info.cluster.id],
        ["revision", String(info.revision)],
        ["made", ago(new Date(info.time).toISOString())],
        ["servers", info.servers.map(({ name }) => name).join(", ")],
        ["clients", clients.sort().join(", ") || "none"],
        ...(["nodes", "networks", "endpoints", ...PART_PLURALS, "tokens", "keys", "sessions"] as const).map(
          (kind): [string, string] => [kind, String(info[kind])],
        ),
        ["wireguard", wireguard.join(", ") || "none"],
        ["registry", `instances: ${info.instances}, checks: ${info.checks}, external nodes: ${info.externalNodes}`],
        ["sealed", `with a ${sealedWith}`],
        ["checksum", context.style.good("right")],
      ]),
    )
    const { backupProblems } = await import("../../../backup/usability.ts")
    const status = await Promise.try(async () => (await context.client()).status()).catch(() => null)
    context.warnOf(backupProblems(info, context.now(), status?.cluster))
  },
})
