/** What the name and the labels of a workload say about its replicas and its successors. */
import { aliasesOf } from "../endpoints/aliases.ts"
import type { Traits } from "./flow.ts"

/** Matches a name with a container's id, or with a commit's as in Kamal, and Docker's own choices such as `eager_turing`. */
const GENERATED_NAME = /[-_][0-9a-f]{12,}(_|$)|^[a-z]+_[a-z]+$/
/** Matches the number or id by which the names of replicas differ. */
const REPLICA_SUFFIX = /[-_.]?(\d+|[0-9a-f]{12,})$/
/** Matches label keys such as `app`, `com.docker.compose.service` and `app.kubernetes.io/name`. */
const NAMING_KEY = /(^|[./])(app|service|name)$/
/** Compose names a container of `compose run` `PROJECT-SERVICE-run-ID`. */
const COMPOSE_RUN_NAME = /^(.+)-run-[0-9a-f]{12}$/

/**
 * Returns the name that the workload has in its runtime. If that name is taken in the cluster, it is an alias of the
 * workload `NAME.NODE`.
 */
export function ownNameOf(traits: Traits): string {
  return aliasesOf(traits).find((alias) => traits.workload.startsWith(`${alias}.`)) ?? traits.workload
}

/** Whether the next container may have another name. The order of their starts decides which one is `NAME.NODE`. */
export function hasChangingName(traits: Traits): boolean {
  return GENERATED_NAME.test(traits.workload) || ownNameOf(traits) !== traits.workload
}

/** Returns the part of the name that replicas share, such as `shop-web` of `shop-web-2`. */
export function stemOf(traits: Traits): string {
  return ownNameOf(traits).replace(REPLICA_SUFFIX, "")
}

/** Whether a label says which program its workloads run, unlike `env=prod`, which a later service may have too. */
export function isNamingLabel(key: string, workloads: readonly Traits[]): boolean {
  return NAMING_KEY.test(key) && new Set(workloads.map(stemOf)).size <= 1
}

/** Whether a label configures ovl or Traefik. Unrelated workloads have the same settings, such as one port. */
export function isSettingLabel(key: string): boolean {
  return /^(ovl|traefik)\./.test(key)
}

/** Returns the service of a container that `docker compose run` has made in this project, or null. */
export function composeRunServiceOf(workload: string, project: string | undefined): string | null {
  if (!project || !workload.startsWith(`${project}-`)) return null
  return COMPOSE_RUN_NAME.exec(workload.slice(project.length + 1))?.[1] ?? null
}
