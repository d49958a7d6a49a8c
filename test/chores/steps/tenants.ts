/** Tenants, their tokens, and the access of nodes. No node is limited to `default`. */
import type { TokenCreated } from "../../../src/model/nodes/node.ts"
import type { SeededRandom } from "../../support/seeded-random.ts"
import { anyName, type Chore, EXIT, type Situation, type Words } from "../chore.ts"
import { forget } from "../life-cycle.ts"
import { allRun, isReady, members, type Model, named, routesBy, workloadsOn } from "../model.ts"
import { serves, TENANTS, tenantOf } from "../tenancy.ts"

const TOKEN_NAMES = ["t1", "t2"]

const canAsk = ({ model, host }: Situation) => isReady(model, host)

const unlessLimited = (status: (situation: Situation) => number) => (situation: Situation) =>
  situation.host.tenants === null ? status(situation) : EXIT.forbidden

export const drawTenants = (random: SeededRandom, { tenants }: Model): Words =>
  random.sample(tenants, random.pick([1, 1, 2])).map((name) => `--tenant=${name}`)

export const namesTenants = ({ model, step }: Situation) =>
  step.values("tenant").length > 0 && step.values("tenant").every((name) => model.tenants.includes(name))

const create: Chore = {
  command: "ovl tenant create",
  weight: 2,
  isFavoured: (model) => model.tenants.length < TENANTS.length,
  draw: (random) => [random.pick(TENANTS)],
  possible: canAsk,
  status: unlessLimited(({ model, operands: [name = ""] }) =>
    model.tenants.includes(name) ? EXIT.conflict : EXIT.done,
  ),
  apply({ model, operands: [name = ""] }) {
    model.tenants.push(name)
    model.membersChangedAt = model.now
  },
}

/** Its workloads have no network left, and their nodes remove them. */
const remove: Chore = {
  command: "ovl tenant rm",
  weight: 3,
  draw: (random, { tenants }) => random.sample(tenants, 1),
  possible: (situation) =>
    canAsk(situation) && allRun(situation.model) && situation.model.tenants.includes(situation.operands[0] ?? ""),
  status: unlessLimited(({ model, operands: [name = ""] }) => {
    const isInUse =
      model.networks.some((each) => tenantOf(each.name) === name) ||
      members(model).some(({ tenants }) => tenants?.includes(name))
    return isInUse ? EXIT.conflict : EXIT.done
  }),
  apply({ model, operands: [name] }) {
    model.tenants = model.tenants.filter((each) => each !== name)
    model.tokens = model.tokens.filter(({ tenant }) => tenant !== name)
    model.membersChangedAt = model.now
    forget(
      model,
      model.workloads.filter((each) => tenantOf(each.name) === name),
    )
  },
  isAsynchronous: true,
}

/** `ovl token create`. The name is the walk's own. */
const createToken: Chore = {
  command: "create-token",
  weight: 3,
  draw: (random, model) => [
    random.pick(TOKEN_NAMES),
    `--access=${random.pick(["read", "write"])}`,
    drawTenants(random, model)[0],
  ],
  possible: (situation) =>
    canAsk(situation) && namesTenants(situation) && !named(situation.model.tokens, situation.operands[0]),
  status: unlessLimited(() => EXIT.done),
  apply({ model, step, operands: [name = ""] }) {
    model.tokens.push({ name, tenant: step.value("tenant")!, createdAt: model.now })
  },
  async perform(site, { model, host, step }) {
    const result = site.node(host.name).try(["token", "create", "--json", ...step.words.slice(2)])
    if (result.status === EXIT.done) site.tokens.set(model.now + 1, JSON.parse(result.stdout) as TokenCreated)
    return result
  },
}

const removeToken: Chore = {
  command: "remove-token",
  weight: 3,
  draw: (random, model) => [anyName(random, model.tokens)],
  possible: (situation) => canAsk(situation) && !!named(situation.model.tokens, situation.operands[0]),
  apply({ model, operands: [name] }) {
    model.tokens = model.tokens.filter((each) => each.name !== name)
  },
  perform: async (site, { model, host, operands: [name] }) =>
    site.node(host.name).try(["token", "rm", site.tokens.get(named(model.tokens, name)!.createdAt)!.id]),
}

/** The model has no other workloads than commands on a limited node. */
function hasOnlyCommands(model: Model, name: string): boolean {
  const host = named(model.hosts, name)!
  const hasMore = [...model.hostMembers, ...model.clients, ...model.registrations].some((each) => each.host === name)
  return (
    !host.hasDocker &&
    !hasMore &&
    routesBy(model, host).length === 0 &&
    workloadsOn(model, host).every(({ kind }) => kind === "command")
  )
}

const updateNode: Chore = {
  command: "ovl node update",
  weight: 6,
  draw(random, model) {
    const [node] = random.sample(members(model), 1)
    const widens = node?.tenants && random.happens(0.4)
    return [node?.name, ...(widens ? ["--access=admin"] : ["--access=limited", ...drawTenants(random, model)])]
  },
  possible(situation) {
    const {
      model,
      step,
      operands: [name = ""],
    } = situation
    if (!canAsk(situation) || !allRun(model) || !named(members(model), name)) return false
    return step.value("access") === "admin" || (namesTenants(situation) && hasOnlyCommands(model, name))
  },
  status: unlessLimited(({ model, host, step, operands: [name] }) => {
    const mayBeLimited = name !== host.name && named(model.hosts, name)!.role !== "server"
    return mayBeLimited || step.value("access") === "admin" ? EXIT.done : EXIT.conflict
  }),
  apply({ model, step, operands: [name] }) {
    const node = named(model.hosts, name)!
    node.tenants = step.value("access") === "admin" ? null : step.values("tenant")
    model.membersChangedAt = model.now
    forget(
      model,
      workloadsOn(model, node).filter((each) => !serves(node, each.name)),
    )
  },
  isAsynchronous: true,
}

export const TENANT_CHORES = [create, remove, createToken, removeToken, updateNode]
