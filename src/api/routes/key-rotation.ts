/** `/api/v1/nodes/:ref/rotate-key`. */
import { OvlError } from "../../base/errors.ts"
import { requireFeature } from "../../model/features.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { NodeRecord } from "../../model/node.ts"
import { keyRotationViewSchema } from "../../model/tunnel/schemas.ts"
import { type Route, route } from "../route.ts"
import { findNode } from "./find.ts"
import { notFound } from "../../model/lookup.ts"

/** Longer than a rotation in which both steps time out. */
const ROTATION_WAIT_MS = 40_000
const POLL_MS = 50

export const keyRotationRoute: Route = route({
  method: "POST",
  path: "/api/v1/nodes/:ref/rotate-key",
  operationId: "rotateNodeKey",
  summary: "Give a node a new WireGuard key; answers when the old one is out of use",
  requirement: "full",
  answer: { status: 200, schema: keyRotationViewSchema },
  change: "node rotate-key",
  async handle({ node, params, waitFor }) {
    const { catalog } = node
    const target = findNode(node, params.ref!)
    requireFeature(catalog, "tunnel", "node rotate-key")
    await waitFor((await node.cluster.requestKeyRotation({ id: target.id })).revision)
    const publicKey = await rotatedKey(catalog, target)
    const failed = [...catalog.nodes.values()].filter(({ id, tunnel }) => tunnel && !catalog.alive.has(id))
    return { node: target.name, publicKey, failedNodes: failed.map(({ name }) => name).sort() }
  },
})

/** Errors: node_not_found, rotation_unfinished (unavailable). */
async function rotatedKey(catalog: Catalog, { id, name, tunnel: before }: NodeRecord): Promise<string> {
  for (const end = performance.now() + ROTATION_WAIT_MS; performance.now() < end; await Bun.sleep(POLL_MS)) {
    const record = catalog.nodes.get(id)
    if (record?.state !== "member") throw notFound("node", name)
    const { tunnel } = record
    if (tunnel?.rotating === false && (before?.rotating || tunnel.publicKey !== before?.publicKey))
      return tunnel.publicKey
  }
  throw new OvlError("rotation_unfinished", `node ${name}: the change of its key has not finished`, {
    kind: "unavailable",
    hint: `it continues when the node's daemon runs and reaches a leader; see \`ovl status\` on ${name}`,
  })
}
