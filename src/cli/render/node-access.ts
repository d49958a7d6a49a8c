import type { NodeView } from "../../model/node.ts"

/** `admin`, `limited: acme,shop`, or `limited` if the reader may see none of its tenants. */
export function accessText({ tenants }: Pick<NodeView, "tenants">): string {
  if (!tenants) return "admin"
  return tenants.length > 0 ? `limited: ${tenants.join(",")}` : "limited"
}
