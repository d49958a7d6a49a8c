/** @jsxImportSource hono/jsx/dom */
/** Services with the health of their members: the panel that manages them, and their list in the details of the map. */
import { useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import { formatPortMapping } from "../../model/port-mapping-text.ts"
import type { ServiceView } from "../../model/services/service.ts"
import { formatServicePort } from "../../model/services/settings.ts"
import { removeById, request } from "./api.ts"
import type { Cluster } from "./cluster.ts"
import { ConfirmButton } from "./confirm.tsx"
import { Field, Rows, useAction, useDraft, wordsOf } from "./form.tsx"
import { Command, ErrorNote } from "./parts.tsx"

/** Members and services that are drawn in a list without a filter. */
const SHOWN_MAX = 12
const EMPTY = { name: "", network: "", ports: "", select: "", check: "" }

function createLine({ name, network, ports, select, check }: typeof EMPTY): string {
  const words = ["ovl service create", shellWord(name || "NAME"), "--network", shellWord(network || "NETWORK")]
  for (const port of wordsOf(ports || "PORT")) words.push("--port", shellWord(port))
  if (select !== "") words.push("--select", shellWord(select))
  if (check !== "") words.push("--check", shellWord(check))
  return words.join(" ")
}

function bodyOf({ name, network, ports, select, check }: typeof EMPTY) {
  return { name, network, ports: wordsOf(ports), select: select || undefined, check: check || undefined }
}

/** Creates and removes services. */
export function Services({ cluster, refresh }: { cluster: Cluster; refresh(): void }) {
  const [spec, changeSpec] = useDraft("service", EMPTY)
  const [last, setLast] = useState<string | null>(null)
  const action = useAction()
  const set = (field: keyof typeof EMPTY) => (value: string) => {
    setLast(null)
    changeSpec((current) => ({ ...current, [field]: value }))
  }
  const submit = async (event: Event) => {
    event.preventDefault()
    if (!(await action.run(() => request("POST", "/api/v1/services", bodyOf(spec))))) return
    setLast(createLine(spec))
    // What was typed during the request stays.
    changeSpec((current) => (current === spec ? { ...EMPTY, network: spec.network } : current))
    refresh()
  }
  const remove = async (service: ServiceView) => {
    setLast(`ovl service rm ${shellWord(nameOf(service))}`)
    if (await action.run(() => removeById(`/api/v1/services/${service.id}`, service.name))) refresh()
  }
  const row = (service: ServiceView) => (
    <>
      <b>
        {nameOf(service)} {service.fromLabels && <small>from labels</small>}
      </b>
      <Summary service={service} />
      <small />
      <ConfirmButton
        verb="Remove"
        name={nameOf(service)}
        disabled={action.busy || service.fromLabels === true}
        onConfirm={() => void remove(service)}
      />
    </>
  )
  const networks = cluster.networks.map(({ name }) => name)
  return (
    <section class="panel" aria-label="Services">
      <h2>Services</h2>
      <form class="fields" onSubmit={(event: Event) => void submit(event)}>
        <Field label="Service name" value={spec.name} onValue={set("name")} required />
        <Field label="Its network" value={spec.network} onValue={set("network")} suggests={networks} required />
        <Field label="Its ports" value={spec.ports} onValue={set("ports")} placeholder="80:8080, 53/udp" required />
        <Field label="Selector" value={spec.select} onValue={set("select")} placeholder="its name" />
        <Field label="Health check" value={spec.check} onValue={set("check")} placeholder="tcp" />
        <button type="submit" class="primary" disabled={action.busy}>
          Add service
        </button>
      </form>
      <Command line={last ?? createLine(spec)} />
      <ErrorNote failure={action.failure} />
      <Rows noun="services" items={cluster.services} idOf={({ id }) => id} nameOf={nameOf} row={row} />
    </section>
  )
}

function nameOf({ name, network }: ServiceView): string {
  return `${name}.${network}`
}

/** Address, ports, check and members. */
function Summary({ service: { vip, ports, publish, check, members } }: { service: ServiceView }) {
  const passingLast = members.toSorted((a, b) => Number(a.health === "passing") - Number(b.health === "passing"))
  return (
    <span>
      {[vip, ...ports.map(formatServicePort), ...publish.map(formatPortMapping), `check ${check}`].join(" · ")}
      <span class="members">
        {members.length === 0 && <small>no members</small>}
        {passingLast.slice(0, SHOWN_MAX).map(({ name, health, output, unverified }) => (
          <span key={name} class={health === "passing" && !unverified ? "pill ok" : "pill bad"} title={output}>
            {name} {unverified ? "unknown" : health}
          </span>
        ))}
        {members.length > SHOWN_MAX && <small>and {members.length - SHOWN_MAX} more</small>}
      </span>
    </span>
  )
}

export function ServiceList({ services }: { services: ServiceView[] }) {
  if (services.length === 0) return null
  return (
    <div class="services">
      <h3>Services</h3>
      {services.slice(0, SHOWN_MAX).map((service) => (
        <p key={service.id}>
          <b>{service.name}</b> <Summary service={service} />
        </p>
      ))}
      {services.length > SHOWN_MAX && <p class="empty">and {services.length - SHOWN_MAX} more</p>}
    </div>
  )
}
