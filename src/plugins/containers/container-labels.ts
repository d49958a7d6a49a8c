/**
 * Chooses the labels and the health of Docker's containers that their endpoints store, and reports labels that do not
 * fit.
 */
import type { AgentContext } from "../../agent/components.ts"
import type { StateFiles } from "../../agent/host/state-file.ts"
import { waitAtMost } from "../../base/clock.ts"
import { keepOnly } from "../../base/collections.ts"
import { LABEL_MAX_CHARS, LABELS_MAX } from "../../base/limits.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord, LabelsAndHealth } from "../../model/endpoints/endpoint.ts"
import {
  COMPOSE_HASH_LABEL,
  COMPOSE_ONE_OFF_LABEL,
  COMPOSE_SERVICE_LABEL,
  composeServiceOf,
  isOwnLabel,
  type Labels,
} from "../../model/labels.ts"
import { foldName } from "../../model/name-rule.ts"
import {
  isServiceLabel,
  MEMBERSHIP_LABEL,
  PUBLISH_FROM_LABEL,
  PUBLISH_LABEL,
  withMembership,
} from "../../model/services/from-labels.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { labelSelectorText, parseSelector } from "../../model/services/selector.ts"
import { selectorsInUse } from "../../model/services/stages.ts"
import type { DockerContainer } from "../docker/docker-api.ts"
import { type LabelOrigin, LabelOrigins } from "./label-origins.ts"
import { endpointLabels } from "../../model/endpoints/endpoint-labels.ts"
import { clientLabelOf, isRuleLabel } from "../../model/rules/from-labels.ts"
import type { RuleIdentity } from "../../model/endpoints/container-identity.ts"
import { deployedIdentityOf, isKamalApp } from "../../model/endpoints/lasting-identity.ts"
import { namingRankOf } from "../../model/endpoints/workload-names.ts"
import { composeProjectOf } from "../../model/proxy/entry.ts"
import { isTraefikLabel } from "../../model/proxy/traefik-labels.ts"
import { ProxyEntries, type ProxyEntriesOptions } from "./proxy-entries.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/**
 * The longest wait for containers' endpoints to store the labels that a new rule or service selects by. After it, the
 * rule or service is acknowledged even if Docker or the leader has not answered.
 */
const CATCH_UP_MAX_MS = 1_000
/** This name limits ports as an OCI annotation, but has no effect as a label of Docker. */
const OCI_PUBLISH_FROM = "ovl.publish-from"
/** Matches the label with a router's middlewares. The group is the beginning of all labels of that router. */
const MIDDLEWARES_LABEL = /^(traefik\.\w+\.routers\.[^.]+\.)middlewares/

const NOT_LIMITED = `this label does not limit Docker's -p: publish a service with ${PUBLISH_LABEL} and ${PUBLISH_FROM_LABEL}`
const LIMITS = `an endpoint stores at most ${LABELS_MAX} labels, with keys and values of ${LABEL_MAX_CHARS} characters`
const OF_IMAGE = "a label counts only if the container's image lacks it or has another value"
const IMAGE_GONE =
  "Docker dropped the container's image before ovl saw it, so these labels may be the image's: create the container again, as with `docker compose up --force-recreate`"

export type LabelledContainer = Pick<DockerContainer, "Id" | "Name" | "Config" | "State"> &
  Partial<Pick<DockerContainer, "NetworkSettings">>

type KeyTest = (key: string) => boolean
type Omitted = { keys: string[]; hint: string }

export class ContainerLabels {
  /** Knows which labels are a container's own. Call `origins.learn` for a container before `fit`. */
  readonly origins: LabelOrigins
  readonly #proxyEntries: ProxyEntries
  readonly #deps: Pick<AgentContext, "clusterState" | "clock">
  readonly #listeners = new Set<() => Promise<unknown>>()
  /** The labels that could not be stored, by endpoint id. */
  readonly #omitted = new Map<string, Omitted>()
  /** The container's id and all its labels, by endpoint id. */
  readonly #containers = new Map<string, { id: string; labels: Labels }>()
  /** The rules, routes and closings that select by a label, by id. `#services` holds such services likewise. */
  readonly #rules = new Map<string, { networkId: string; selectors: string[] }>()
  readonly #services = new Map<string, ServiceRecord>()
  /**
   * The label keys that services select. They are stored with any value, so changing the selected value causes no gap.
   */
  #selected = new Set<string>()
  /** `<network id> <key>` for each key that a rule, a route or `--closed-to` names. */
  #namedByRules = new Set<string>()
  /** `<network id> <selector>` for each service that selects by a label. */
  #ofServices = new Set<string>()
  /** Pending while running containers get the labels that a new selector names, and otherwise null. Never rejects. */
  catchingUp: Promise<unknown> | null = null

  constructor(options: Pick<AgentContext, "clock"> & ProxyEntriesOptions & { stateFiles: StateFiles }) {
    this.#deps = options
    this.#proxyEntries = new ProxyEntries(options)
    this.origins = new LabelOrigins(options.stateFiles)
  }

  close(): void {
    this.origins.close()
  }

  /**
   * Calls `catchUp` whenever a selector needs further labels, or a network lists other containers. `catchUp` must store what `fit` now returns, and never
   * reject. The returned function unsubscribes it.
   */
  onNewSelector(catchUp: () => Promise<unknown>): () => void {
    this.#listeners.add(catchUp)
    return () => this.#listeners.delete(catchUp)
  }

  applyBatch(batch: ChangeBatch): void {
    const { clusterState } = this.#deps
    if (this.#followRecords(batch)) this.#followSelectors()
    if (this.#proxyEntries.applyBatch(batch)) this.#catchUp()
    keepOnly(this.#omitted, clusterState.endpoints)
    keepOnly(this.#containers, clusterState.endpoints)
  }

  /** Whether the endpoint would store this label if a selector named its key. */
  wouldStore({ id, networkId }: EndpointRecord, key: string, value: string): boolean {
    const container = this.#containers.get(id)
    if (container?.labels[key] !== value) return false
    return key in this.#choose(networkId, container.labels, this.origins.of(container.id), (each) => each === key).kept
  }

  /** Updates `#rules` and `#services`. Returns true if a record that selects by a label has changed. */
  #followRecords({ snapshot, changes }: Pick<ChangeBatch, "snapshot" | "changes">): boolean {
    let hasChanged = snapshot
    const follow = <T>(records: Map<string, T>, id: string, record: T | null, selectors: string[]) => {
      const namesLabel = selectors.flatMap(labelKeyOf).length > 0
      if (records.delete(id) || namesLabel) hasChanged = true
      if (namesLabel) records.set(id, record!)
    }
    const followRule = (id: string, networkId = "", selectors: string[] = []) =>
      follow(this.#rules, id, { networkId, selectors }, selectors)
    if (snapshot) for (const records of [this.#rules, this.#services]) records.clear()
    for (const { type, id, value } of changes) {
      if (type === "rule") followRule(id, value?.networkId, value ? [value.from, value.to] : [])
      if (type === "route") followRule(id, value?.networkId, value ? [value.from] : [])
      if (type === "network") followRule(id, id, value?.closedTo)
      if (type === "service") follow(this.#services, id, value, value ? selectorsInUse(value) : [])
    }
    return hasChanged
  }

  #followSelectors(): void {
    const before = this.#selected.union(this.#namedByRules)
    const rules = [...this.#rules.values()]
    // While a service is being changed, the selectors of all stages count, so that their members keep their labels.
    const services = [...this.#services.values()].flatMap((service) =>
      selectorsInUse(service).map((select) => ({ networkId: service.networkId, select })),
    )
    this.#selected = new Set(services.flatMap(({ select }) => labelKeyOf(select)))
    this.#namedByRules = new Set(
      rules.flatMap(({ networkId, selectors }) => selectors.flatMap(labelKeyOf).map((key) => `${networkId} ${key}`)),
    )
    this.#ofServices = new Set(services.map(({ networkId, select }) => `${networkId} ${select}`))
    const keys = this.#selected.union(this.#namedByRules)
    if (keys.values().some((key) => !before.has(key) && !isAlwaysStored(key))) this.#catchUp()
  }

  #catchUp(): void {
    const calls = Promise.all(Array.from(this.#listeners, (catchUp) => catchUp()))
    const done = waitAtMost(this.#deps.clock, CATCH_UP_MAX_MS, calls).then(() => {
      if (this.catchingUp === done) this.catchingUp = null
    })
    this.catchingUp = done
  }

  /**
   * Returns the labels and health to store in a container's endpoint.
   * `given` holds the labels of `--label`, which override the container's. The `id` is left out if the endpoint does
   * not exist yet.
   */
  fit(
    { id, networkId, labels: stored }: Pick<EndpointRecord, "networkId" | "labels"> & { id?: string },
    container: LabelledContainer,
    given: Labels = {},
  ): LabelsAndHealth {
    const { Id, Name, Config, State } = container
    const all = Config?.Labels ?? {}
    if (id) this.#containers.set(id, { id: Id, labels: all })
    const isOfRule = (key: string) => this.#namedByRules.has(`${networkId} ${key}`)
    const isOnlyOfRule = (key: string) => isOfRule(key) && !this.#selected.has(key) && !isAlwaysStored(key)
    if (stored && !this.origins.of(Id).isComplete) this.origins.addOwn(Id, acceptedKeys(all, stored, isOnlyOfRule))
    const origin = this.origins.of(Id)
    const facts = { name: Name, labels: all, ownKeys: origin.ownKeys }
    const identity = deployedIdentityOf(facts)
    const isOneOff = all[COMPOSE_ONE_OFF_LABEL] === "True" || identity?.isOneOff
    // A one-off container has the labels of its service, but does not serve its site.
    const usable = Object.entries(all).filter(([key]) => !isOneOff || !(isServiceLabel(key) || identity?.labels?.[key]))
    const ownKeys = isKamalApp(facts) ? [...origin.ownKeys, "service"] : origin.ownKeys
    const { kept, omitted } = this.#choose(networkId, Object.fromEntries(usable), { ...origin, ownKeys }, isOfRule)
    if (id && omitted.keys.length > 0) this.#omitted.set(id, omitted)
    else if (id) this.#omitted.delete(id)
    const name = composeServiceOf(all, origin.ownKeys) || (!origin.isComplete && stored?.[MEMBERSHIP_LABEL]) || Name
    const labels = endpointLabels({ ...kept, ...given }, this.#deps.clusterState.networks.get(networkId), name)
    const project = composeProjectOf(all, origin.ownKeys)
    const fields = isOneOff
      ? project && { project }
      : this.#proxyEntries.fit({ id, networkId }, container, { ownKeys: origin.ownKeys, stored: labels })
    return {
      ...fields,
      ...(Object.keys(labels).length > 0 && { labels }),
      ...(State.Health?.Status === "starting" && { starting: true }),
      ...(State.Health?.Status === "unhealthy" && { unhealthy: true }),
    }
  }

  /** Returns the identity that Compose or Kamal has given a container, as the rules of one network know it. */
  identityOf(networkId: string, { Id, Name, Config }: LabelledContainer): RuleIdentity | null {
    const labels = Config?.Labels ?? {}
    const { ownKeys } = this.origins.of(Id)
    const identity = deployedIdentityOf({ name: Name, labels, ownKeys })
    if (!identity?.isOneOff || !identity.aliases) return identity
    // A rule that names a service from labels selects the label of its members.
    const own = Object.fromEntries(ownKeys.map((key) => [key, labels[key]!]))
    const service = withMembership(own, this.#deps.clusterState.networks.get(networkId), identity.aliases[0]!)[
      MEMBERSHIP_LABEL
    ]
    return service ? { ...identity, labels: { [MEMBERSHIP_LABEL]: service } } : identity
  }

  /**
   * Chooses the labels to store. Labels that decide about services and rules have priority. Docker gives a container
   * the labels of its image, whose author must not open ports, attract traffic or gain access, so none of them is stored.
   */
  #choose(networkId: string, all: Labels, origin: LabelOrigin, isOfRule: KeyTest): { kept: Labels; omitted: Omitted } {
    const { own = [], ofImage = [] } = Object.groupBy(Object.keys(all), (key) =>
      isOwnLabel(key, origin.ownKeys) ? "own" : "ofImage",
    )
    const isOfService = (key: string) => this.#ofServices.has(`${networkId} ${labelSelectorText(key, all[key]!)}`)
    const inherited = ofImage.filter(
      (key) => key.startsWith("ovl.") || isOfRule(key) || isOfService(key) || guardsRouter(key, own),
    )
    const decisive = own.filter((key) => this.#selected.has(key) || isDefining(key) || isOfRule(key))
    const wanted = [...new Set([...inherited, ...decisive, ...own.filter(isAlwaysStored)])]
    const fits = (key: string) =>
      !["__proto__", OCI_PUBLISH_FROM].includes(key) && Math.max(key.length, all[key]!.length) <= LABEL_MAX_CHARS
    // The labels that name a program are stored if there is room, because suggestions can name only stored labels.
    const naming = own.filter((key) => namingRankOf(key) >= 0 && !wanted.includes(key))
    const stored = withoutWidened(withinLimit([...wanted.slice(inherited.length), ...naming].filter(fits)), wanted)
    const kept = Object.fromEntries(stored.map((key) => [key, all[key]!]))
    const whyInherited = origin.isComplete ? OF_IMAGE : IMAGE_GONE
    const whyUnfit = OCI_PUBLISH_FROM in all ? NOT_LIMITED : LIMITS
    const hint = inherited.length > 0 ? whyInherited : whyUnfit
    return { kept, omitted: { keys: wanted.filter((key) => !stored.includes(key)), hint } }
  }

  problems(): Problem[] {
    return [...this.#omittedLabels(), ...this.#proxyEntries.problems()]
  }

  #omittedLabels(): Problem[] {
    return [...this.#omitted].map(([id, { keys, hint }]) => {
      const { name, tenant } = this.#deps.clusterState.endpoints.get(id) ?? {}
      const first = JSON.stringify(keys[0]!.slice(0, 100))
      const message = `endpoint ${name}: ${keys.length} of its container's labels are not stored, such as ${first}`
      return newProblem("labels_omitted", { message, hint, tenant })
    })
  }
}

/**
 * Returns the keys of the labels that counted as the container's own when its endpoint stored them, possibly under an
 * earlier release.
 */
function acceptedKeys(all: Labels, stored: Labels, isOfRule: KeyTest): string[] {
  // Earlier releases stored an image's labels `ovl.rule.*` too, but without the label that marks a rule's clients.
  const wasChecked = (key: string) =>
    isServiceLabel(key) ||
    isOfRule(key) ||
    (isRuleLabel(key) && clientLabelOf(key) in stored && !(clientLabelOf(key) in all))
  const keys = Object.keys(all).filter((key) => stored[key] === all[key] && wasChecked(key))
  const isNamedByCompose =
    COMPOSE_SERVICE_LABEL in all && stored[MEMBERSHIP_LABEL] === foldName(all[COMPOSE_SERVICE_LABEL]!)
  return isNamedByCompose ? [...keys, COMPOSE_HASH_LABEL] : keys
}

/** Returns the first keys that fit into an endpoint together with the labels that ovl adds for them. */
function withinLimit(keys: readonly string[]): string[] {
  const stored = new Set<string>()
  return keys.filter((key) => {
    if (isRuleLabel(key)) stored.add(clientLabelOf(key))
    if (isServiceLabel(key)) stored.add(MEMBERSHIP_LABEL)
    return stored.add(key).size <= LABELS_MAX
  })
}

/**
 * Leaves out the labels that would allow more because another one is not kept: those of a rule that has lost one, a
 * service's published ports without their list of sources, and the labels of Traefik if a router has lost its middlewares.
 */
function withoutWidened(kept: readonly string[], all: readonly string[]): string[] {
  const broken = new Set(all.filter((key) => isRuleLabel(key) && !kept.includes(key)).map(clientLabelOf))
  if (all.includes(PUBLISH_FROM_LABEL) && !kept.includes(PUBLISH_FROM_LABEL)) broken.add(PUBLISH_LABEL)
  const isUnguarded = all.some((key) => !kept.includes(key) && guardsRouter(key, kept))
  return kept.filter(
    (key) => !broken.has(isRuleLabel(key) ? clientLabelOf(key) : key) && !(isUnguarded && isTraefikLabel(key)),
  )
}

/** Whether the label `key` lists the middlewares of a router that one of the labels `keys` defines. */
function guardsRouter(key: string, keys: readonly string[]): boolean {
  const router = MIDDLEWARES_LABEL.exec(key.toLowerCase())?.[1]
  return router !== undefined && keys.some((each) => each.toLowerCase().startsWith(router))
}

function isDefining(key: string): boolean {
  return isServiceLabel(key) || isRuleLabel(key)
}

function isAlwaysStored(key: string): boolean {
  return key.startsWith("ovl.") || isTraefikLabel(key)
}

function labelKeyOf(text: string): string[] {
  const selector = text.startsWith("label:") ? parseSelector(text) : null
  return selector?.kind === "label" ? [selector.key] : []
}
