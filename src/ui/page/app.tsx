/** @jsxImportSource hono/jsx/dom */
/** The frame of the page: login, navigation, connection and health, and the chosen screen. */
import { useEffect, useLayoutEffect, useMemo, useState } from "hono/jsx/dom"
import { DEFAULT_TENANT } from "../../model/name-rule.ts"
import type { ClusterActivity } from "./activity.ts"
import { chooseTenant, hasToken, logOut as revokeToken, setToken } from "./api.ts"
import { type Cluster, ClusterFollower, type Selection, type View } from "./cluster.ts"
import { Flows } from "./flows.tsx"
import { forgetDrafts } from "./form.tsx"
import { Health, problemsOf } from "./health.tsx"
import { Keys } from "./keys.tsx"
import { Lesson } from "./lesson.tsx"
import { networkHues } from "./map-model.ts"
import { ClusterMap } from "./map.tsx"
import { Networks, Workloads } from "./manage.tsx"
import { Command, ErrorNote, type Failure, Shell } from "./parts.tsx"
import { Services } from "./services.tsx"
import { Tokens } from "./tokens.tsx"
import { type Ends, Trace } from "./trace.tsx"

const TITLES = {
  map: "Map",
  trace: "Packet",
  manage: "Manage",
  keys: "Keys",
  health: "Health",
  lesson: "Lesson",
  flows: "Flows",
}
type Screen = keyof typeof TITLES
const SCREENS = Object.keys(TITLES) as Screen[]

/** `refused`: why the login in the address has failed. */
export function App({ refused }: { refused: Failure | null }) {
  const [loggedIn, setLoggedIn] = useState(hasToken())
  const [failure, setFailure] = useState(refused)
  const logOut = (why: Failure | null) => {
    void revokeToken()
    // After an expired login the user continues.
    if (why === null) forgetDrafts()
    setFailure(why)
    setLoggedIn(false)
  }
  const logIn = (token: string) => {
    setToken(token)
    setLoggedIn(true)
  }
  return loggedIn ? <Page logOut={logOut} /> : <Login failure={failure} logIn={logIn} />
}

function Page({ logOut }: { logOut(why: Failure | null): void }) {
  const [cluster, onCluster] = useState<Cluster | null>(null)
  const [activity, onActivity] = useState<ClusterActivity>({ hosts: new Map(), events: [] })
  const [connected, onConnection] = useState(true)
  const [selection, setSelection] = useState<Selection | null>(null)
  const [ends, setEnds] = useState<Ends>({ from: "", to: "" })
  const screen = useScreen(() => setSelection(null))
  const follower = useMemo(() => new ClusterFollower({ onCluster, onActivity, onConnection, onLogin: logOut }), [])
  useLayoutEffect(() => {
    follower.start()
    return () => follower.stop()
  }, [])
  const hues = useMemo(() => networkHues(cluster?.networks ?? []), [cluster?.networks])
  if (!cluster)
    return <p class="empty loading">{connected ? "Loading" : "The daemon does not answer. Trying again."}</p>
  const view: View = {
    ...{ cluster, activity, hues, selection },
    select: (chosen) => {
      setSelection(chosen)
      if (screen !== "map") location.hash = "map"
    },
    follow: (from, to = "") => {
      setSelection(null)
      setEnds({ from, to })
      location.hash = "trace"
    },
    draw: (hosts) => {
      follower.drawn = hosts
    },
  }
  return (
    <Shell.Provider value={{ labExec: cluster.labExec, own: cluster.status.node.name, tenant: cluster.tenant }}>
      <TopBar view={view} screen={screen} connected={connected} logOut={() => logOut(null)} />
      <main class={connected ? "" : "stale"}>
        {screen === "map" && <ClusterMap view={view} />}
        {screen === "trace" && <Trace networks={cluster.networks} chosen={ends} />}
        {screen === "manage" && (
          <div class="screen">
            <Networks cluster={cluster} refresh={follower.refresh} />
            <Workloads cluster={cluster} refresh={follower.refresh} />
            <Services cluster={cluster} refresh={follower.refresh} />
            {cluster.isAdministrator && <Tokens tenant={cluster.tenant} />}
          </div>
        )}
        {screen === "flows" && <Flows networks={cluster.networks} />}
        {screen === "keys" && <Keys />}
        {screen === "health" && <Health view={view} />}
        {screen === "lesson" && <Lesson view={view} />}
      </main>
    </Shell.Provider>
  )
}

function TopBar({
  view,
  screen,
  connected,
  logOut,
}: {
  view: View
  screen: Screen
  connected: boolean
  logOut(): void
}) {
  const { node, health } = view.cluster.status
  const problems = problemsOf(view).length
  return (
    <header class="top">
      <h1>
        ovl <small>{node.name}</small>
      </h1>
      <nav aria-label="Screens">
        {SCREENS.map((one) => (
          <a key={one} href={`#${one}`} aria-current={one === screen ? "page" : undefined}>
            {TITLES[one]}
            {one === "health" && problems > 0 && <b class={health === "ok" ? "badge warning" : "badge"}>{problems}</b>}
          </a>
        ))}
      </nav>
      <TenantChoice cluster={view.cluster} />
      <span class={connected ? `connection ${health}` : "connection lost"} role="status">
        {connected ? health : "reconnecting"}
      </span>
      <button type="button" class="quiet" onClick={logOut}>
        Log out
      </button>
    </header>
  )
}

/** Not shown where all belongs to `default`. */
function TenantChoice({ cluster: { tenant, tenants } }: { cluster: Cluster }) {
  if (tenants.every(({ name }) => name === DEFAULT_TENANT)) return null
  return (
    <select aria-label="Tenant" onChange={(event: Event) => chooseTenant((event.target as HTMLSelectElement).value)}>
      {tenants.map(({ name }) => (
        <option key={name} value={name} selected={name === tenant}>
          {name}
        </option>
      ))}
    </select>
  )
}

/** The screen that the address names. Also handles the keys that work everywhere. */
function useScreen(onEscape: () => void): Screen {
  const current = () => SCREENS.find((screen) => location.hash === `#${screen}`) ?? "map"
  const [screen, setScreen] = useState(current)
  useEffect(() => {
    const ended = new AbortController()
    addEventListener("hashchange", () => setScreen(current()), { signal: ended.signal })
    addEventListener("keydown", (event) => onKey(event as KeyboardEvent, onEscape), { signal: ended.signal })
    return () => ended.abort()
  }, [])
  return screen
}

/** `/` goes to the search, Escape closes the details, and a digit chooses a screen. */
function onKey(event: KeyboardEvent, close: () => void): void {
  if (event.ctrlKey || event.metaKey || event.altKey) return
  if (event.key === "Escape") return close()
  if (event.target instanceof HTMLElement && event.target.matches("input, select, textarea")) return
  const screen = SCREENS[Number(event.key) - 1]
  if (screen) location.hash = screen
  if (event.key !== "/") return
  event.preventDefault()
  document.getElementById("search")?.focus()
}

/** Shown without a valid token. */
function Login({ failure, logIn }: { failure: Failure | null; logIn(token: string): void }) {
  const [token, setToken] = useState("")
  const submit = (event: Event) => {
    event.preventDefault()
    if (token.trim() !== "") logIn(token.trim())
  }
  return (
    <main class="login">
      <h1>ovl</h1>
      <p>Run this on the host, as root, and open the address that it prints:</p>
      <Command line="ovl ui" />
      <ErrorNote failure={failure} />
      <form onSubmit={submit}>
        <label for="token">Or use a token</label>
        <div class="row">
          <input
            id="token"
            type="password"
            autocomplete="off"
            value={token}
            onInput={(event: Event) => setToken((event.target as HTMLInputElement).value)}
          />
          <button type="submit" class="primary">
            Log in
          </button>
        </div>
      </form>
    </main>
  )
}
