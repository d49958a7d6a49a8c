/** The entries of the data directory. Clean-up, restore, the erasure of other tenants and `ovl status` follow from a row. */

export interface DataFile {
  /** Relative to the data directory. */
  path: string
  /**
   * `member`: ends with `down --all` and `leave`, and a restore refuses a directory that has it. `host`: ends with them,
   * and a restore keeps it. `always`: outlasts all three, unless its own part removes it.
   */
  lifetime: "member" | "host" | "always"
}

export interface StateFileKind extends DataFile {
  /** For `ovl status`: what may be lost with a damaged file, and what the node does while the damaged copy exists. */
  lost: string
  safeSide: string
  /** What the operator does before removing the copy. */
  remedy?: string
  /** It is a folder of such files. */
  isFolder?: true
  /** The entries of its lists are independent: a bad one is dropped, and the others are used. */
  hasEntries?: true
  /** It may hold records of any tenant. */
  ofTenants?: true
  endsWithNewline?: true
  /** Written without fsync(2). */
  isVolatile?: true
}

export const STATE_FILES = {
  catalog: {
    path: "catalog.json",
    lifetime: "host",
    lost: "this node's copy of the cluster state",
    safeSide: "the node leaves its networks as they are until a server has sent a new one",
    ofTenants: true,
  },
  withdrawn: {
    path: "withdrawn.json",
    lifetime: "host",
    lost: "removals of endpoints that no server knew yet",
    safeSide: "these endpoints keep their addresses, and come back if their namespace still exists",
    remedy: "detach what `ovl endpoint ls` should not list",
    hasEntries: true,
    endsWithNewline: true,
  },
  unreported: {
    path: "unreported.json",
    lifetime: "host",
    lost: "endpoints that no server knew yet",
    safeSide: "the node disconnects them when a server answers, so that no address is used twice",
    remedy: "restart the containers that `ovl endpoint ls` does not list",
    hasEntries: true,
    ofTenants: true,
  },
  takenOver: {
    path: "taken-over.json",
    lifetime: "host",
    lost: "which endpoints were taken from this node",
    safeSide: "no container of this node takes an endpoint over",
    remedy: "remove the workloads and containers that other nodes have replaced",
    hasEntries: true,
    ofTenants: true,
  },
  addresses: {
    path: "addresses.json",
    lifetime: "host",
    lost: "the addresses of stopped containers",
    safeSide: "the cluster keeps them reserved, and these containers need a server to start",
    remedy: "wait until `ovl status` shows a leader and no unreported endpoint",
    hasEntries: true,
    ofTenants: true,
  },
  secureContainers: {
    path: "secure-containers.json",
    lifetime: "always",
    lost: "which containers were on a secure network",
    safeSide: "a container of Podman or CNI joins no unencrypted network that it has not been on",
    remedy: "check that `ovl network ls` shows each network as secure that must be",
    hasEntries: true,
  },
  tunnelKeys: {
    path: "wireguard.json",
    lifetime: "host",
    lost: "this node's WireGuard key",
    safeSide: "the node uses a new key, which its peers get from the cluster",
    endsWithNewline: true,
  },
  serverKeys: {
    path: "wireguard-clients.json",
    lifetime: "host",
    lost: "this node's keys for WireGuard clients",
    safeSide: "the node takes them from its devices; after a reboot it makes new ones, which these clients lack",
    remedy: "print the files of these clients again, as `ovl status` says",
    hasEntries: true,
    endsWithNewline: true,
  },
  docker: {
    path: "docker.json",
    lifetime: "always",
    lost: "the state of Docker's driver",
    safeSide: "the node reads networks and running containers from Docker again",
    remedy: "compare `docker network ls` with `ovl network ls`",
  },
  ignoredOptions: {
    path: "ignored-options.json",
    lifetime: "always",
    lost: "warnings about options of running containers",
    safeSide: "they return when a container starts again",
  },
  labelOrigins: {
    path: "label-origins.json",
    lifetime: "host",
    lost: "which labels of Docker's containers are not those of their images",
    safeSide: "the node asks Docker again, and a container whose image is gone gains no labels of services and rules",
    remedy: "create the containers again for which `ovl status` reports `labels_omitted`",
    hasEntries: true,
  },
  ownRoutes: {
    path: "own-routes.json",
    lifetime: "host",
    lost: "to which destinations of routes this host has had a route of its own",
    safeSide: "the node finds those again that it has now, and sends to the others by its default route",
    remedy: "compare `ip route` with the routes by this node in `ovl route ls`",
    hasEntries: true,
  },
  silentHosts: {
    path: "silent-hosts.json",
    lifetime: "host",
    lost: "which hosts with members of services did not answer",
    safeSide: "the node asks them again",
    isVolatile: true,
  },
  flows: {
    path: "flows",
    lifetime: "host",
    lost: "the recorded flows of a network",
    safeSide: "`ovl flows` shows that the record is incomplete",
    isFolder: true,
    ofTenants: true,
    isVolatile: true,
  },
  workloads: {
    path: "workloads",
    lifetime: "host",
    lost: "a workload with a restart policy",
    safeSide: "the node does not start it, and saves it again if it still runs",
    remedy: "run it again if `ovl ps` does not list it",
    isFolder: true,
    ofTenants: true,
    endsWithNewline: true,
  },
  dnsRedirects: {
    path: "containers/dns-redirects",
    lifetime: "host",
    lost: "where a container's DNS queries are redirected",
    safeSide: "the redirect stays, and the node looks for it in the container",
    remedy: "restart the container if it resolves no names",
    isFolder: true,
    isVolatile: true,
  },
  omittedAliases: {
    path: "containers/omitted-aliases",
    lifetime: "host",
    lost: "a warning about the aliases of a running container",
    safeSide: "it returns when the container starts again",
    isFolder: true,
    isVolatile: true,
  },
} as const satisfies Record<string, StateFileKind>

/** In a workload's folder of the run directory. */
export const WORKLOAD_RECORD: StateFileKind = {
  path: "workload.json",
  lifetime: "host",
  lost: "the settings and limits of a workload, unless it has a restart policy",
  safeSide: "it keeps its endpoints and processes, and no second command is started",
  remedy: "remove the workload and run it again",
  ofTenants: true,
  isVolatile: true,
}

/** A damaged identity or store stays in place, and the daemon does not start. */
export const DATA_FILES = {
  identity: { path: "node.json", lifetime: "member" },
  store: { path: "store", lifetime: "member" },
  unpacked: { path: "tmp", lifetime: "host" },
  ...STATE_FILES,
} as const satisfies Record<string, DataFile>

/** What ovl appends to a file's name: for a write in progress (`next` up to 0.3.0), and for a damaged copy. */
const UNFINISHED_SUFFIX = /\.(\d+\.new|next)$/
const DAMAGED_SUFFIX = /\.damaged(\.\d)?$/

export function isUnfinished(entry: string): boolean {
  return UNFINISHED_SUFFIX.test(entry)
}

/** The name of the file to which an entry of a directory belongs. */
export function originalName(entry: string): string {
  return entry.replace(isUnfinished(entry) ? UNFINISHED_SUFFIX : DAMAGED_SUFFIX, "")
}

/** Of an entry of the data directory itself. Undefined if it is not ovl's. */
export function lifetimeOf(entry: string): DataFile["lifetime"] | undefined {
  return Object.values(DATA_FILES).find(({ path }) => path.split("/")[0] === originalName(entry))?.lifetime
}
