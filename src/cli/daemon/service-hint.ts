/** Corrects the hint of `no_daemon` on a host with the installed service, where `ovl serve` would run in the foreground. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { socketPath } from "../../agent/host/run-dir.ts"
import { OvlError, tryOr } from "../../base/errors.ts"
import { START_BY_HAND } from "../../base/matched-texts.ts"
import { hasService } from "../../linux/host/installed-service.ts"
import { DEFAULT_RUN_DIR } from "../../base/default-paths.ts"
import type { Manifest } from "../install/manifest.ts"

/** Returns the error with the advice to start the service if `socket` is the service's, and otherwise unchanged. */
export async function withServiceHint(thrown: unknown, socket: string): Promise<unknown> {
  if (!(thrown instanceof OvlError) || !thrown.hint.includes(START_BY_HAND) || !hasService()) return thrown
  const { readManifest } = await import("../install/manifest.ts")
  const manifest = tryOr(null, () => readManifest(""))
  if (socket !== socketPath(manifest?.runDir ?? DEFAULT_RUN_DIR)) return thrown
  const step =
    manifest && (await isOutsideCluster(manifest)) ? firstStep(manifest) : "start it with `systemctl start ovl`"
  const hint = `${step}; \`journalctl -u ovl\` says why it has stopped`
  return thrown.reworded({ hint })
}

/** Whether the service has neither a node's data nor a token to join with, as after `ovl leave`. */
async function isOutsideCluster({ dataDir }: Manifest): Promise<boolean> {
  const { DATA_FILES } = await import("../../agent/host/data-files.ts")
  const { SERVICE_CLUSTER_PATH } = await import("../../agent/host/service-cluster.ts")
  const { JOIN_TOKEN_PATH } = await import("../install/unit-files.ts")
  return ![SERVICE_CLUSTER_PATH, JOIN_TOKEN_PATH, join(dataDir, DATA_FILES.identity.path)].some(existsSync)
}

function firstStep({ start }: Manifest): string {
  const founding = start[0] === "serve" ? "systemctl start ovl" : "ovl install serve"
  return `this host is in no cluster: \`ovl install join SERVER --token-file FILE\` joins one, and \`${founding}\` starts a new one`
}
