/** @jsxImportSource hono/jsx/dom */
/** What a node's kernel has of a network, below the `ip` or `bridge` command that shows the same. */
import { usePolled } from "./polled.ts"
import { shellWord } from "../../base/shell-word.ts"
import type { RequestResult } from "../../model/diagnostics/requests.ts"
import type { KernelRow } from "../../model/kernel/kernel-view.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import { request } from "./api.ts"
import { Command, failureOf } from "./parts.tsx"

/** The most rows that are shown for one command. */
const ROWS_MAX = 12
/**
 * The time between two loads of a network's kernel objects. Other programs may change the kernel without a change of
 * the network.
 */
const RELOAD_MS = 3_000

interface KernelRowsProps {
  network: NetworkView
  host: string
  shows(row: KernelRow): boolean
}

export function KernelRows({ network, host, shows }: KernelRowsProps) {
  const [result] = usePolled(() => loadKernel(network, host), [network, host], RELOAD_MS)
  const kernel = result && "answer" in result ? result.answer : undefined
  const namespace = kernel?.netns.split("/").at(-1) ?? ""
  const groups = Map.groupBy(kernel?.rows.filter(shows) ?? [], (row) => commandOf(row, namespace))
  return (
    <div class="kernel">
      <h3>{`${network.name} in the kernel of ${host}`}</h3>
      {result && "failure" in result && <p class="empty">Not known: {result.failure}</p>}
      {kernel === null && <p class="empty">Nothing: this host has no endpoint on it.</p>}
      {[...groups].map(([line, rows]) => (
        <div class="terminal" key={line}>
          <Command line={line} host={host} />
          <pre>
            {rows.slice(0, ROWS_MAX).map((row, i) => (
              <span key={i} class={row.state === "ok" ? "" : "wrong"}>
                {`${searchText(row, namespace)}${row.state === "ok" ? "" : `   ← ${row.state}`}`}
              </span>
            ))}
            {rows.length > ROWS_MAX && <span>… and {rows.length - ROWS_MAX} more</span>}
          </pre>
        </div>
      ))}
    </div>
  )
}

function loadKernel(network: NetworkView, host: string): Promise<RequestResult<"kernel">> {
  const asked = request<RequestResult<"kernel">>("GET", `/ui/kernel/${encodeURIComponent(host)}/${network.id}`)
  return asked.catch((error) => ({ failure: failureOf(error).message }))
}

function searchText({ object, device, found, expected }: KernelRow, namespace: string): string {
  if (object === "netns") return namespace
  return `${object === "link" ? `${device}: ` : ""}${found ?? expected}`
}

function commandOf({ object, device }: KernelRow, namespace: string): string {
  if (object === "netns") return "ip netns list"
  if (object === "link") return `ip -n ${namespace} -d link show`
  return `${object === "fdb" ? "bridge" : "ip"} -n ${namespace} ${object} show dev ${shellWord(device)}`
}
