/** Keeps the tables `inet ovl-gwbridge` of the host and of containers. */
import { tryOr } from "../../base/errors.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { GatewayBridgeDriver } from "../drivers.ts"
import { OwnedTable, removeHostTable, type TableContext } from "../tables/owned-table.ts"
import { mayWritePayload } from "../tables/payload-writes.ts"
import { reserveSubnets } from "./reserving-routes.ts"
import { SEGMENTS_TABLE, segmentContents, TRANSLATION_TABLE, translationContents } from "./tables.ts"

export function linuxGatewayBridge(context: TableContext): GatewayBridgeDriver {
  return {
    reserveSubnets,
    limitSegments: (limit) =>
      new OwnedTable(HOST_NAMESPACE, SEGMENTS_TABLE, { context }).ensure(limit && segmentContents(limit)),
    translatePorts: (netns, translation) => {
      const table = new OwnedTable(netns, TRANSLATION_TABLE, { context })
      const contents = translation && translationContents(translation, mayWritePayload())
      return context.namespaces.with(netns, () => table.ensure(contents)) ?? false
    },
  }
}

/** Removes the host's table, and returns a line if it existed. */
export function removeSegmentLimit(): string[] {
  return removeHostTable(SEGMENTS_TABLE)
}

/** Removes a container's table. Errors are ignored, because the container may end at any moment. */
export function removePortTranslation(netns: NamespacePath): void {
  tryOr(false, () => new OwnedTable(netns, TRANSLATION_TABLE).ensure(null))
}
