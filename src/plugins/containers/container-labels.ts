/** Chooses the labels and the health of Docker's containers that their endpoints store, and reports labels that do not fit. */
import type { AgentContext } from "../../agent/components.ts"
import { waitAtMost } from "../../base/clock.ts"
import { LABEL_MAX_CHARS, LABELS_MAX } from "../../base/limits.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { EndpointRecord, LabelsAndHealth } from "../../model/endpoint.ts"
import { FEATURES, nodesWithout } from "../../model/features.ts"
import type { Labels } from "../../model/labels.ts"
import type { Problem } from "../../model/node.ts"
import { hasServiceLabels, isServiceLabel, MEMBERSHIP_LABEL, withMembership } from "../../model/services/from-labels.ts"
import type { RuleRecord } from "../../model/rules/rule.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { labelSelectorText, parseSelector } from "../../model/services/selector.ts"
import { STAGES } from "../../model/services/stages.ts"
import { problemOfTenant } from "../../model/tenant.ts"
import type { DockerContainer } from "../docker/docker-api.ts"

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
  "labels ovl.service*, and those that rules select, count only if Docker has the container's image, and that lacks them or has other values"

export type LabelledContainer = Pick<DockerContainer, "Name" | "Config" | "State" | "imageLabels">

type KeyTest = (key: string) => boolean
type Omitted = { keys: string[]; hint: string }

export class ContainerLabels {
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

  constructor(options: Pick<AgentContext, "catalog" | "clock">) {
    this.#o = options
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

  /** True if `fit` has to know which of a container's labels are those of its image. */
  readonly needsImage = (labels: Labels): boolean =>
    hasServiceLabels(labels) ||
    this.#ofRules.values().some((each) => Object.hasOwn(labels, each.slice(each.indexOf(" ") + 1)))

  /** `given` are those of `--label`, which win. Without an id, the endpoint does not exist yet. Undefined beside an older node. */
  fit(
    { id, networkId, labels: stored }: Pick<EndpointRecord, "networkId" | "labels"> & { id?: string },
    { Name, Config, State, imageLabels }: LabelledContainer,
    given: Labels = {},
  ): LabelsAndHealth | undefined {
    const all = Config?.Labels ?? {}
    // Docker gives a container the labels of its image, whose author must not open ports, take names or gain access.
    const isOwn = (key: string) => (imageLabels ? imageLabels[key] !== all[key] : stored?.[key] === all[key])
    const isOnlyOfRule = (key: string) =>
      this.#ofRules.has(`${networkId} ${key}`) && !this.#ofBoth.has(`${networkId} ${labelSelectorText(key, all[key]!)}`)
    const { kept, omitted } = this.#choose(all, isOwn, isOnlyOfRule)
    if (id && omitted.keys.length > 0) this.#omitted.set(id, omitted)
    else if (id) this.#omitted.delete(id)
    if (!this.#isSupported) return undefined
    const isOfCompose = all[COMPOSE_ONE_OFF] === "False" && imageLabels?.[COMPOSE_HASH] !== all[COMPOSE_HASH]
    // If the image is gone, the name stays as it is.
    const name = (imageLabels !== null ? isOfCompose && all[COMPOSE_SERVICE] : stored?.[MEMBERSHIP_LABEL]) || Name
    const labels = withMembership({ ...kept, ...given }, this.#o.catalog.networks.get(networkId), name)
    return {
      ...(Object.keys(labels).length > 0 && { labels }),
      ...(State.Health?.Status === "starting" && { starting: true }),
      ...(State.Health?.Status === "unhealthy" && { unhealthy: true }),
    }
  }

  /** Those that decide about services and rules come first. */
  #choose(all: Labels, isOwn: KeyTest, isOfRule: KeyTest): { kept: Labels; omitted: Omitted } {
    const keys = Object.keys(all).filter((key) => all[COMPOSE_ONE_OFF] !== "True" || !isServiceLabel(key))
    if (!this.#isSupported) return { kept: {}, omitted: { keys: keys.filter(isServiceLabel), hint: TOO_OLD } }
    const inherited = keys.filter((key) => (isServiceLabel(key) || isOfRule(key)) && !isOwn(key))
    const decisive = keys.filter((key) => this.#selected.has(key) || isServiceLabel(key) || isOfRule(key))
    const wanted = [...new Set([...inherited, ...decisive, ...keys.filter(isAlwaysStored)])]
    const fits = (key: string) => key !== "__proto__" && Math.max(key.length, all[key]!.length) <= LABEL_MAX_CHARS
    const stored = wanted.slice(inherited.length).filter(fits).slice(0, LABELS_MAX)
    const kept = Object.fromEntries(stored.map((key) => [key, all[key]!]))
    const hint = inherited.length > 0 ? OF_IMAGE : LIMITS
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

function isAlwaysStored(key: string): boolean {
  return key.startsWith("ovl.") || key.startsWith("traefik.")
}

function labelKeyOf(text: string): string[] {
  const selector = text.startsWith("label:") ? parseSelector(text) : null
  return selector?.kind === "label" ? [selector.key] : []
}
