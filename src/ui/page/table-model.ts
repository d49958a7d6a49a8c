/** Which rows a table shows, and in which order. */
import { compareNames } from "./map-model.ts"

export interface ColumnModel<Row> {
  title: string
  /** What the cell says. The search and the filter read it. */
  text(row: Row): string
  /** Sorts in place of the text. */
  order?(row: Row): number
}

/** A row with the texts of its cells, which are computed once. */
export interface Indexed<Row> {
  row: Row
  texts: string[]
  /** In lower case. */
  searched: string
}

/** `more`: further text that the search finds. */
export function indexRows<Row>(
  rows: readonly Row[],
  columns: readonly ColumnModel<Row>[],
  more?: (row: Row) => string,
): Indexed<Row>[] {
  return rows.map((row) => {
    const texts = columns.map(({ text }) => text(row))
    return { row, texts, searched: `${texts.join("\n")}\n${more?.(row) ?? ""}`.toLowerCase() }
  })
}

/** The column's name in the address. */
export function columnId({ title }: { title: string }): string {
  return title.toLowerCase().replaceAll(" ", "-")
}

/** `sort` is a column's id, after `-` for the descending order. Equal rows, and all for another text, keep their order. */
export function sortRows<Row>(rows: Indexed<Row>[], columns: readonly ColumnModel<Row>[], sort: string) {
  const sign = sort.startsWith("-") ? -1 : 1
  const at = columns.findIndex((column) => columnId(column) === sort.replace(/^-/, ""))
  if (at < 0) return rows
  const { order } = columns[at]!
  return rows.toSorted(
    (a, b) => sign * (order ? order(a.row) - order(b.row) : compareNames(a.texts[at]!, b.texts[at]!)),
  )
}

/** A test of texts in lower case: each word of the search must occur. */
export function matcherOf(search: string): (text: string) => boolean {
  const words = search.toLowerCase().match(/\S+/g) ?? []
  return (text) => words.every((word) => text.includes(word))
}

/** `wanted` has for each column the exact text, or an empty one for any. */
export function filterRows<Row>(rows: Indexed<Row>[], search: string, wanted: readonly string[]): Indexed<Row>[] {
  const matches = matcherOf(search)
  return rows.filter(({ texts, searched }) => matches(searched) && wanted.every((one, at) => !one || one === texts[at]))
}
