/** @jsxImportSource hono/jsx/dom */
/**
 * A table that searches, filters, sorts and pages. Its state is in the page's URL, and it says how many rows it has.
 */
import type { Child } from "hono/jsx"
import { useMemo } from "hono/jsx/dom"
import { linkWith, navigate, type Params, useAddress } from "./address.ts"
import { Search, SHORT_LIST_MAX } from "./form.tsx"
import { compareNames } from "./map-model.ts"
import { NextStep } from "./next-step.tsx"
import { classes, countOf, ErrorNote, type Failure, NameChoice } from "./parts.tsx"
import { columnId, type ColumnModel, filterRows, type Indexed, indexRows, sortRows } from "./table-model.ts"

const PAGE_ROWS = 50

export interface Column<Row> extends ColumnModel<Row> {
  /** Renders the cell. By default the cell shows its text. */
  cell?(row: Row): Child
  /** If set, the table offers a drop-down list of the column's texts to filter by. */
  isChoice?: true
  /** If set, the column is left out where the table is narrow. */
  isMinor?: true
}

interface TableProps<Row> {
  /** What a row stands for, in the singular, such as `endpoint`. */
  noun: string
  /** The prefix of the table's parameters in the page's URL, for a screen with several tables. */
  prefix?: string
  /** The rows, or null while they load. They are searched and sorted again only when this is a different array. */
  rows: readonly Row[] | null
  /** Why the rows are missing or old. */
  failure?: Failure | null
  columns: readonly Column<Row>[]
  keyOf(row: Row): string
  /** Text of the row's details that the search finds too. */
  more?(row: Row): string
  actions?(row: Row): Child
  pageRows?: number
  /** The network of the command that an empty table shows. */
  network?: string
}

export function Table<Row>(props: TableProps<Row>) {
  const { noun, prefix = "", rows, failure = null, columns, more, pageRows = PAGE_ROWS } = props
  const { params } = useAddress()
  const get = (name: string) => params.get(prefix + name) ?? ""
  const set: Setter = (changed, how) => {
    const own = Object.entries({ page: null, ...changed }).map(([name, value]) => [prefix + name, value])
    navigate(linkWith(Object.fromEntries(own)), how)
  }
  const search = get("q")
  const sort = get("sort")
  const wanted = columns.map((column) => (column.isChoice ? get(columnId(column)) : ""))
  const all = useMemo(() => indexRows(rows ?? [], columns, more), [rows])
  const sorted = useMemo(() => sortRows(all, columns, sort), [all, sort])
  const found = useMemo(() => filterRows(sorted, search, wanted), [sorted, search, JSON.stringify(wanted)])
  const pages = Math.ceil(found.length / pageRows)
  const page = Math.max(1, Math.min(pages, Number.parseInt(get("page"), 10) || 1))
  const first = (page - 1) * pageRows
  const shown = found.slice(first, first + pageRows)
  const total = countOf(all.length, noun)
  const matching = found.length < all.length ? `${found.length.toLocaleString("en")} of ${total}` : total
  if (all.length === 0 && failure) return <ErrorNote failure={failure} />
  if (all.length === 0)
    return rows ? <NextStep noun={noun} network={props.network} /> : <p class="empty table-empty">Loading</p>
  const hasTools = all.length > SHORT_LIST_MAX || [search, ...wanted].some(Boolean)
  return (
    <div class="table">
      <ErrorNote failure={failure} />
      <div class={classes("toolbar", !hasTools && "unasked")}>
        <Search label={`Search ${noun}s`} count={all.length} value={search} onValue={(q) => set({ q }, "replace")} />
        {columns.map(
          (column, at) =>
            hasTools &&
            column.isChoice && (
              <Filter key={column.title} column={column} all={all} at={at} set={set} chosen={wanted[at]!} />
            ),
        )}
        <span class="count">{matching}</span>
      </div>
      <Grid table={props} shown={shown} sort={sort} set={set} />
      {found.length === 0 && <p class="empty">No {noun} matches.</p>}
      {pages > 1 && (
        <div class="pager">
          <span class="count">{`Rows ${first + 1} to ${first + shown.length} of ${found.length.toLocaleString("en")}`}</span>
          <button type="button" disabled={page === 1} onClick={() => set({ page: String(page - 1) })}>
            Previous
          </button>
          <button type="button" disabled={page === pages} onClick={() => set({ page: String(page + 1) })}>
            Next
          </button>
        </div>
      )}
    </div>
  )
}

/** Changes parameters of the table, and returns to its first page. */
type Setter = (changed: Params, how?: "replace") => void

interface FilterProps<Row> {
  column: Column<Row>
  all: Indexed<Row>[]
  at: number
  chosen: string
  set: Setter
}

function Filter<Row>({ column, all, at, chosen, set }: FilterProps<Row>) {
  const options = useMemo(() => {
    const texts = new Set([chosen, ...all.map(({ texts }) => texts[at]!)])
    return [...texts].filter(Boolean).sort(compareNames)
  }, [all, chosen])
  if (options.length < 2 && chosen === "") return null
  const choose = (text: string) => set({ [columnId(column)]: text })
  return (
    <NameChoice label={`Filter by ${column.title.toLowerCase()}`} names={options} chosen={chosen} onValue={choose}>
      <option value="" selected={chosen === ""}>{`Any ${column.title.toLowerCase()}`}</option>
    </NameChoice>
  )
}

interface GridProps<Row> {
  table: TableProps<Row>
  shown: Indexed<Row>[]
  sort: string
  set: Setter
}

function Grid<Row>({ table: { noun, columns, keyOf, actions }, shown, sort, set }: GridProps<Row>) {
  const heading = (column: Column<Row>) => {
    const id = columnId(column)
    const order = sort === id ? "ascending" : sort === `-${id}` ? "descending" : undefined
    return (
      <th key={id} scope="col" class={classes(column.isMinor && "minor")} aria-sort={order}>
        <button type="button" onClick={() => set({ sort: sort === id ? `-${id}` : id })}>
          {column.title}
        </button>
      </th>
    )
  }
  return (
    <div class="grid">
      <table aria-label={`${noun}s`}>
        <thead>
          <tr>
            {columns.map(heading)}
            {actions && <td />}
          </tr>
        </thead>
        <tbody>
          {shown.map(({ row, texts }) => (
            <tr key={keyOf(row)}>
              {columns.map(({ title, cell, isMinor }, at) => (
                <td key={title} class={classes(isMinor && "minor", texts[at] === "" && "blank")} data-title={title}>
                  {cell ? cell(row) : texts[at]}
                </td>
              ))}
              {actions && (
                <td>
                  <div class="actions">{actions(row)}</div>
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
