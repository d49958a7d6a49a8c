/** Chooses the labels and the health of Docker's containers that their endpoints store, and reports labels that do not fit. */
import type { AgentContext } from "../../agent/components.ts"
import type { StateFiles } from "../../agent/host/state-file.ts"
import { waitAtMost } from "../../base/clock.ts"
import { LABEL_MAX_CHARS, LABELS_MAX } from "../../base/limits.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { EndpointRecord, LabelsAndHealth } from "../../model/endpoint.ts"
import { FEATURES, nodesWithout } from "../../model/features.ts"
import type { Labels } from "../../model/labels.ts"
import { foldName } from "../../model/name-rule.ts"
import type { Problem } from "../../model/node.ts"
import { isServiceLabel, MEMBERSHIP_LABEL, withMembership } from "../../model/services/from-labels.ts"
import type { RuleRecord } from "../../model/rules/rule.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { labelSelectorText, parseSelector } from "../../model/services/selector.ts"
import { STAGES } from "../../model/services/stages.ts"
import { problemOfTenant } from "../../model/tenant.ts"
import type { DockerContainer } from "../docker/docker-api.ts"
import { type LabelOrigin, LabelOrigins } from "./label-origins.ts"

/** A new selector is acknowledged after this time, also if Docker or the leader has not answered. */
const CATCH_UP_MAX_MS = 1_000
const COMPOSE_SERVICE = "com.docker.compose.service"
/** `True` for `compose run`, else `False`. */
const COMPOSE_ONE_OFF = "com.docker.compose.oneoff"
/** Differs from that of the image, also if that was committed from a container of Compose. */
const COMPOSE_HASH = "com.docker.compose.config-hash"

const LIMITS = `an endpoint stores at most ${LABELS_MAX} labels, with keys and values of ${LABEL_MAX_CHARS} characters`
const TOO_OLD = `labels need version ${FEATURES.services} on every node: upgrade the older ones`
const OF_IMAGE =
  "labels ovl.service*, and those that rules select, count only if the container's image lacks them or has other values"
const IMAGE_GONE =
  "Docker dropped the container's image before ovl saw it, so these labels may be the image's: create the container again, as with `docker compose up --force-recreate`"

export type LabelledContainer = Pick<DockerContainer, "Id" | "Name" | "Config" | "State">

type KeyTest = (key: string) => boolean
type Omitted = { keys: string[]; hint: string }

export class ContainerLabels {
  /** `fit` needs its `learn` first. */
  readonly origins: LabelOrigins
  readonly #o: Pick<AgentContext, "catalog" | "clock">
  readonly #listeners = new Set<() => Promise<unknown>>()
  /** By the id of the endpoint. */
  readonly #omitted = new Map<string, Omitted>()
  /** By id, those with a selector of a label. */
  readonly #rules = new Map<string, RuleRecord>()
  readonly #services = new Map<string, ServiceRecord>()
  /** The keys that services select. All values are stored, so a change of the selected value has no gap. */
  #selected = new Set<string>()
  /** `<network id> <key>` for each key that a rule names. */
  #ofRules = new Set<string>()
  /** `<network id> <selector>` of the services that select such a key. They keep the members that have it from an image. */
  #ofBoth = new Set<string>()
  #isSupported = false
  /** Set while running containers get the labels that a new selector names. Never rejects. */
  catchingUp: Promise<unknown> | null = null

  constructor(options: Pick<AgentContext, "catalog" | "clock"> & { stateFiles: StateFiles }) {
    this.#o = options
    this.origins = new LabelOrigins(options.stateFiles)
  }

  close(): void {
    this.origins.close()
  }

  /** `catchUp` stores what `fit` returns now, and never rejects. The returned function ends the calls. */
  onNewSelector(catchUp: () => Promise<unknown>): () => void {
    this.#listeners.add(catchUp)
    return () => this.#listeners.delete(catchUp)
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const { catalog } = this.#o
    const hasChanged = (kind: string) => snapshot || changes.some(({ type }) => type === kind)
    if (hasChanged("node")) this.#isSupported = nodesWithout(catalog.nodes.values(), "services").length === 0
    if (this.#followRecords({ snapshot, changes })) this.#followSelectors()
    for (const id of this.#omitted.keys()) if (!catalog.endpoints.has(id)) this.#omitted.delete(id)
  }

  /** True if a record that names a label has changed. */
  #followRecords({ snapshot, changes }: Pick<ChangeBatch, "snapshot" | "changes">): boolean {
    let hasChanged = snapshot
    const follow = <T>(records: Map<string, T>, id: string, record: T | null, selectors: string[]) => {
      const namesLabel = selectors.flatMap(labelKeyOf).length > 0
      if (records.delete(id) || namesLabel) hasChanged = true
      if (namesLabel) records.set(id, record!)
    }
    if (snapshot) for (const records of [this.#rules, this.#services]) records.clear()
    for (const { type, id, value } of changes) {
      if (type === "rule") follow(this.#rules, id, value, value ? [value.from, value.to] : [])
      if (type === "service") follow(this.#services, id, value, value ? STAGES.map((stage) => stage(value).select) : [])
    }
    return hasChanged
  }

  #followSelectors(): void {
    const { clock } = this.#o
    const [before, ofBoth] = [this.#selected.union(this.#ofRules), this.#ofBoth]
    const rules = [...this.#rules.values()]
    // The members of each stage of a change keep their labels.
    const services = [...this.#services.values()].flatMap((service) =>
      STAGES.map((stage) => ({ networkId: service.networkId, select: stage(service).select })),
    )
    this.#selected = new Set(services.flatMap(({ select }) => labelKeyOf(select)))
    this.#ofRules = new Set(
      rules.flatMap(({ networkId, from, to }) => [from, to].flatMap(labelKeyOf).map((key) => `${networkId} ${key}`)),
    )
    const shared = services.filter(({ networkId, select }) =>
      labelKeyOf(select).some((key) => this.#ofRules.has(`${networkId} ${key}`)),
    )
    this.#ofBoth = new Set(shared.map(({ networkId, select }) => `${networkId} ${select}`))
    const keys = this.#selected.union(this.#ofRules)
    const hasNewKey = keys.values().some((key) => !before.has(key) && !isAlwaysStored(key))
    if (!hasNewKey && this.#ofBoth.symmetricDifference(ofBoth).size === 0) return
    const calls = Promise.all(Array.from(this.#listeners, (catchUp) => catchUp()))
    const done = waitAtMost(clock, CATCH_UP_MAX_MS, calls).then(() => {
      if (this.catchingUp === done) this.catchingUp = null
    })
    this.catchingUp = done
  }

  /** `given` are those of `--label`, which win. Without an id, the endpoint does not exist yet. Undefined beside an older node. */
  fit(
    { id, networkId, labels: stored }: Pick<EndpointRecord, "networkId" | "labels"> & { id?: string },
    { Id, Name, Config, State }: LabelledContainer,
    given: Labels = {},
  ): LabelsAndHealth | undefined {
    const all = Config?.Labels ?? {}
    const isOnlyOfRule = (key: string) =>
      this.#ofRules.has(`${networkId} ${key}`) && !this.#ofBoth.has(`${networkId} ${labelSelectorText(key, all[key]!)}`)
    if (stored && !this.origins.of(Id).isComplete) this.origins.addOwn(Id, acceptedKeys(all, stored, isOnlyOfRule))
    // Docker gives a container the labels of its image, whose author must not open ports, take names or gain access.
    const origin = this.origins.of(Id)
    const { kept, omitted } = this.#choose(all, origin, isOnlyOfRule)
    if (id && omitted.keys.length > 0) this.#omitted.set(id, omitted)
    else if (id) this.#omitted.delete(id)
    if (!this.#isSupported) return undefined
    const isOfCompose = all[COMPOSE_ONE_OFF] === "False" && origin.ownKeys.includes(COMPOSE_HASH)
    const name = (isOfCompose && all[COMPOSE_SERVICE]) || (!origin.isComplete && stored?.[MEMBERSHIP_LABEL]) || Name
    const labels = withMembership({ ...kept, ...given }, this.#o.catalog.networks.get(networkId), name)
    return {
      ...(Object.keys(labels).length > 0 && { labels }),
      ...(State.Health?.Status === "starting" && { starting: true }),
      ...(State.Health?.Status === "unhealthy" && { unhealthy: true }),
    }
  }

  /** Those that decide about services and rules come first. */
  #choose(all: Labels, origin: LabelOrigin, isOfRule: KeyTest): { kept: Labels; omitted: Omitted } {
    const keys = Object.keys(all).filter((key) => all[COMPOSE_ONE_OFF] !== "True" || !isServiceLabel(key))
    if (!this.#isSupported) return { kept: {}, omitted: { keys: keys.filter(isServiceLabel), hint: TOO_OLD } }
    const inherited = keys.filter((key) => (isServiceLabel(key) || isOfRule(key)) && !origin.ownKeys.includes(key))
    const decisive = keys.filter((key) => this.#selected.has(key) || isServiceLabel(key) || isOfRule(key))
    const wanted = [...new Set([...inherited, ...decisive, ...keys.filter(isAlwaysStored)])]
    const fits = (key: string) => key !== "__proto__" && Math.max(key.length, all[key]!.length) <= LABEL_MAX_CHARS
    const stored = wanted.slice(inherited.length).filter(fits).slice(0, LABELS_MAX)
    const kept = Object.fromEntries(stored.map((key) => [key, all[key]!]))
    const whyInherited = origin.isComplete ? OF_IMAGE : IMAGE_GONE
    const hint = inherited.length > 0 ? whyInherited : LIMITS
    return { kept, omitted: { keys: wanted.filter((key) => !stored.includes(key)), hint } }
  }

  problems(): Problem[] {
    return [...this.#omitted].map(([id, { keys, hint }]) => {
      const { name, tenant } = this.#o.catalog.endpoints.get(id) ?? {}
      const first = JSON.stringify(keys[0]!.slice(0, 100))
      const message = `endpoint ${name}: ${keys.length} of its container's labels are not stored, such as ${first}`
      return problemOfTenant({ code: "labels_omitted", message, hint, level: "warning" }, tenant)
    })
  }
}

/** The labels that were found to be the container's own when its endpoint stored them, also by an earlier release. */
function acceptedKeys(all: Labels, stored: Labels, isOfRule: KeyTest): string[] {
  const keys = Object.keys(all).filter((key) => stored[key] === all[key] && (isServiceLabel(key) || isOfRule(key)))
  const isNamedByCompose = COMPOSE_SERVICE in all && stored[MEMBERSHIP_LABEL] === foldName(all[COMPOSE_SERVICE]!)
  return isNamedByCompose ? [...keys, COMPOSE_HASH] : keys
}

function isAlwaysStored(key: string): boolean {
  return key.startsWith("ovl.") || key.startsWith("traefik.")
}

function labelKeyOf(text: string): string[] {
  const selector = text.startsWith("label:") ? parseSelector(text) : null
  return selector?.kind === "label" ? [selector.key] : []
}
