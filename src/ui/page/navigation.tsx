/** @jsxImportSource hono/jsx/dom */
/** The top bar, with the tenant and the health of the cluster, and the list of screens. */
import { DEFAULT_TENANT } from "../../model/name-rule.ts"
import { linkTo, navigate, parseAddress } from "./address.ts"
import { isFault } from "./causes.ts"
import type { Cluster, View } from "./cluster.ts"
import { useState } from "./hooks.ts"
import { hasUserKeys } from "./key-requests.ts"
import { usePolled } from "./polled.ts"
import { verdictOf } from "./verdict.ts"
import { classes, Status, NameChoice } from "./parts.tsx"
import type { Screen } from "./screens.ts"

const KEYS_PAUSE_MS = 30_000

export function TopBar({ view, logOut }: { view: View; logOut(): void }) {
  const { node } = view.cluster.status
  return (
    <header class="top">
      <h1>
        ovl <small>{node.name}</small>
      </h1>
      <TenantChoice cluster={view.cluster} />
      <span class="connection" role="status">
        <a href={linkTo("overview")}>
          <Status {...verdictOf(view)} />
        </a>
      </span>
      <button type="button" class="quiet" onClick={logOut}>
        Log out
      </button>
    </header>
  )
}

/**
 * Shows the list of screens, which folds behind a button on a narrow display. Tenants and keys are listed only if they
 * are used or asked for.
 */
export function Navigation({ view, screens, current }: { view: View; screens: Screen[]; current: Screen }) {
  const [isOpen, setOpen] = useState(false)
  const [showsAll, setShowsAll] = useState(false)
  const [hasKeys] = usePolled(hasUserKeys, [], KEYS_PAUSE_MS)
  const isUsed: Record<string, boolean> = { tenants: hasTenants(view.cluster), keys: hasKeys === true }
  const listed = screens.filter(({ id }) => showsAll || id === current.id || (isUsed[id] ?? true))
  const causes = view.causes.filter(isFault)
  const badge = classes("badge", causes.every(({ level }) => level === "warning") && "warning")
  return (
    <nav id="screens" class={classes("screens", isOpen && "open")} aria-label="Screens">
      <button type="button" class="menu" aria-expanded={String(isOpen)} onClick={() => setOpen(!isOpen)}>
        {current.title}
      </button>
      {[...Map.groupBy(listed, ({ group }) => group)].map(([group, groupScreens]) => (
        <div key={group}>
          <small>{group}</small>
          {groupScreens.map(({ id, title }) => (
            <a
              key={id}
              href={linkTo(id)}
              aria-current={id === current.id ? "page" : undefined}
              onClick={() => setOpen(false)}
            >
              {title}
              {id === "health" && causes.length > 0 && <b class={badge}>{causes.length}</b>}
            </a>
          ))}
        </div>
      ))}
      {listed.length < screens.length && (
        <button type="button" class="quiet" onClick={() => setShowsAll(true)}>
          More screens
        </button>
      )}
    </nav>
  )
}

function hasTenants({ tenants }: Cluster): boolean {
  return tenants.some(({ name }) => name !== DEFAULT_TENANT)
}

/** Shows the choice of the tenant, unless `default` is the only tenant. */
function TenantChoice({ cluster }: { cluster: Cluster }) {
  const { tenant, tenants } = cluster
  if (!hasTenants(cluster)) return null
  const choose = (name: string) => navigate(linkTo(parseAddress(location.hash).screen, { tenant: name }))
  return <NameChoice label="Tenant" names={tenants.map(({ name }) => name)} chosen={tenant} onValue={choose} />
}
