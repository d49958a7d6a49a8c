import { expect, test } from "bun:test"
import { Catalog } from "../model/catalog.ts"
import { notFound } from "../model/lookup.ts"
import { withCurrentCatalog } from "./current-catalog.ts"

/** A look-up of a network that exists from revision 1 on. Null: no leader answers. */
function lookUp(leaderRevision: number | null): Promise<string> {
  const catalog = new Catalog()
  const catchUp = async () => {
    catalog.apply({ revision: leaderRevision ?? 0, snapshot: false, changes: [] })
    return leaderRevision !== null
  }
  return withCurrentCatalog({ catalog, catchUp }, async () => {
    if (catalog.revision === 0) throw notFound("network", "red")
    return "red"
  })
}

test("a name is denied only after the catalog has caught up, or with a note that it could not", async () => {
  expect(await lookUp(1)).toBe("red")
  await expect(lookUp(0)).rejects.toMatchObject({ hint: notFound("network", "red").hint })
  await expect(lookUp(null)).rejects.toMatchObject({
    code: "network_not_found",
    hint: expect.stringContaining("no leader answers"),
  })
})
