import { expect, test } from "bun:test"
import { indexRows, sortRows } from "./table-model.ts"

test("rows are sorted by the column of the address, and keep their order without a known one", () => {
  const columns = [{ title: "Name", text: (row: string) => row }]
  const rows = indexRows(["b", "c", "a"], columns)
  const sorted = (sort: string) =>
    sortRows(rows, columns, sort)
      .map(({ row }) => row)
      .join("")
  expect(["name", "-name", "", "-other"].map(sorted)).toEqual(["abc", "cba", "bca", "bca"])
})
