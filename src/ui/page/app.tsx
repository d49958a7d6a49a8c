/** @jsxImportSource hono/jsx/dom */
/** The frame of the page: login, navigation, the chosen screen, and the details beside it. */
import { useLayoutEffect, useMemo } from "hono/jsx/dom"
import type { ClusterActivity } from "./activity.ts"
import { formatAddress, navigate, useAddress } from "./address.ts"
import type { ApiError } from "./api.ts"
import { type Cluster, ClusterFollower, type View } from "./cluster.ts"
import { ActionDialog } from "./confirm.tsx"
import { Details, hostOf } from "./details.tsx"
import { useState } from "./hooks.ts"
import { Login, Revocations } from "./login.tsx"
import { Navigation, TopBar } from "./navigation.tsx"
import { classes, type Failure, failureOf, Session, timeOf } from "./parts.tsx"
import { may } from "./rights.ts"
import { SCREENS } from "./screens.ts"
import { linkToDetails } from "./selection.ts"
import { hasToken, logInWith, logOut } from "./session.ts"
import { useView } from "./view.ts"

/** The root component. `refused` says why the login code in the page's URL was refused, if it was. */
export function App({ refused }: { refused: Failure | null }) {
  const [loggedIn, setLoggedIn] = useState(hasToken())
  const [failure, setFailure] = useState(refused)
  const tenant = useAddress().params.get("tenant") ?? ""
  const end = (why: ApiError | null) => {
    // Unsaved text outlives a login that has expired, but not one that somebody has ended or revoked.
    logOut({ keepsDrafts: why !== null && why.code !== "token_unknown" })
    setFailure(why)
    setLoggedIn(false)
  }
  const begin = (token: string) =>
    logInWith(token).then(
      () => setLoggedIn(true),
      (error) => setFailure(failureOf(error)),
    )
  // `key={tenant}` resets all screens when the tenant changes, because their state belongs to one tenant.
  return (
    <div>
      <div>{loggedIn ? <Page key={tenant} logOut={end} /> : <Login failure={failure} logIn={begin} />}</div>
      <Revocations loggedIn={loggedIn} />
    </div>
  )
}

function Page({ logOut }: { logOut(why: ApiError | null): void }) {
  const [cluster, onCluster] = useState<Cluster | null>(null)
  const [activity, onActivity] = useState<ClusterActivity>({ hosts: new Map(), events: [] })
  const [connected, onConnection] = useState(true)
  const follower = useMemo(() => new ClusterFollower({ onCluster, onActivity, onConnection, onLogin: logOut }), [])
  useLayoutEffect(() => {
    follower.start()
    addEventListener("keydown", onKey)
    return () => {
      follower.stop()
      removeEventListener("keydown", onKey)
    }
  }, [])
  if (!cluster)
    return (
      <p class="empty loading">
        {connected ? "Loading" : "The daemon does not answer. Trying again. "}
        {!connected && (
          <button type="button" onClick={() => logOut(null)}>
            Log out
          </button>
        )}
      </p>
    )
  return (
    <Frame
      cluster={cluster}
      activity={activity}
      follower={follower}
      connected={connected}
      logOut={() => logOut(null)}
    />
  )
}

interface FrameProps extends Pick<View, "cluster" | "activity" | "connected"> {
  follower: ClusterFollower
  logOut(): void
}

function Frame({ cluster, activity, follower, connected, logOut }: FrameProps) {
  const address = useAddress()
  const [changes, setChanges] = useState(0)
  const draw = (hosts: readonly string[]) => {
    follower.drawn = hosts
  }
  const onChange = () => {
    follower.refresh()
    setChanges((count) => count + 1)
  }
  const screens = SCREENS.filter(({ needs = "read" }) => may(cluster, needs))
  const screen = screens.find(({ id, otherIds = [] }) => [id, ...otherIds].includes(address.screen)) ?? screens[0]!
  // Put the screen's id into the URL, so that a copied link does not depend on which screen is the first.
  if (address.screen === "")
    history.replaceState(null, "", formatAddress(screen.id, Object.fromEntries(address.params)))
  useLayoutEffect(() => void scrollTo(0, 0), [address.screen])
  const view = useView({ cluster, connected, activity, changes, draw })
  follower.opened = view.selection ? hostOf(cluster, view.selection) : undefined
  const { labExec, tenant, isAdministrator, mayWrite, isLimited, status } = cluster
  const firstNetwork = cluster.networks[0]?.name ?? ""
  document.title = `${screen.title} · ovl on ${status.node.name}`
  return (
    <Session.Provider
      value={{ labExec, own: status.node.name, firstNetwork, tenant, isAdministrator, mayWrite, isLimited }}
    >
      <div class="frame">
        <TopBar view={view} logOut={logOut} />
        <Navigation view={view} screens={screens} current={screen} />
        <div class={classes("content", view.selection !== null && "with-side", !connected && "stale")}>
          <main key={screen.id}>
            {!connected && (
              <p class="note warning outdated">{`The daemon does not answer. This is the state of ${timeOf(cluster.loadedAt)}.`}</p>
            )}
            <screen.Body view={view} />
          </main>
          {view.selection && <Details view={view} selection={view.selection} />}
        </div>
        <ActionDialog onChange={onChange} />
      </div>
    </Session.Provider>
  )
}

/** `/` goes to the search, Escape closes the details, and a digit chooses a screen. */
function onKey(event: KeyboardEvent): void {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return
  if (event.key === "Escape") return navigate(linkToDetails(null))
  if (event.target instanceof HTMLElement && event.target.matches("input, select, textarea")) return
  if (/^[1-9]$/.test(event.key)) document.querySelectorAll<HTMLElement>("#screens a")[Number(event.key) - 1]?.click()
  if (event.key !== "/") return
  event.preventDefault()
  document.querySelector<HTMLElement>("input[type=search]")?.focus()
}
