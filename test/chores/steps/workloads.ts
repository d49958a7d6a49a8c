/** Runs, ends and removes commands: docs/guide/workloads.md. Each runs the script of `service.ts`. */
import { anyName, type Chore, EXIT, type Situation } from "../chore.ts"
import { addWorkload, countStart, exit, forget, newLink } from "../life-cycle.ts"
import { endpointsOf, isContainer, isReady, liveWorkloads, named, type Workload, workloadsOn } from "../model.ts"
import { SERVICE, SERVICE_PORT } from "../service.ts"
import { drawAddress, isAddressFree, overlap } from "./networks.ts"

export const WORKLOAD_NAMES = ["w1", "w2", "w3", "w4", "w5", "w6", "w7"]
export const ALIASES = ["db", "web"]
export const HOST_PORTS = [8001, 8002, 8003]
const POLICIES = ["always", "always", "unless-stopped", "on-failure"]

/** What `ovl run` or `docker run` asks for, and the workloads that have its name or its port already. */
export function requestOf({ model, host, step }: Situation) {
  const name = step.value("name") ?? ""
  const port = step.value("publish") === null ? null : Number.parseInt(step.value("publish")!, 10)
  const networks = step.values("network").flatMap((each) => named(model.networks, each) ?? [])
  const hasPort = (each: Workload) => port !== null && each.host === host.name && each.port === port
  return { name, port, networks, rivals: model.workloads.filter((each) => each.name === name || hasPort(each)) }
}

const run: Chore = {
  command: "ovl run -d",
  weight: 14,
  isFavoured: (model) => liveWorkloads(model).length < 3,
  draw(random, model) {
    const name = random.pick(WORKLOAD_NAMES)
    const networks = random.sample(model.networks, random.pick([1, 1, 2])).map((each) => each.name)
    const ports = `${random.pick(HOST_PORTS)}:${SERVICE_PORT}`
    return [
      `--name=${name}`,
      ...networks.map((network) => `--network=${network}`),
      random.happens(0.15) && `--ip=${drawAddress(random, networks[0])}`,
      random.happens(0.65) && `--restart=${random.pick(POLICIES)}`,
      ...(random.happens(0.4) ? [`--publish=${ports}`, `--publish=${ports}/udp`] : []),
      random.happens(0.3) && `--alias=${random.pick(ALIASES)}`,
      random.happens(0.25) && `--pids-limit=${random.whole(50, 99)}`,
      `-- ${SERVICE} ${name}`,
    ]
  },
  optional: ["ip", "restart", "publish", "alias", "pids-limit"],
  possible(situation) {
    const { model, host, step } = situation
    const { port, networks, rivals } = requestOf(situation)
    const holdsItsNameAndPort = (each: Workload) =>
      liveWorkloads(model).includes(each) && endpointsOf(each).length === each.links.length && !each.mayLackPort
    return (
      isReady(model, host) &&
      networks.length > 0 &&
      networks.length === step.values("network").length &&
      !overlap(networks) &&
      isAddressFree(model, step.value("ip")) &&
      (port === null || networks.some((each) => !each.internal)) &&
      rivals.every((each) => !isContainer(each) && holdsItsNameAndPort(each) && each.exempt.length === 0)
    )
  },
  status: (situation) => (requestOf(situation).rivals.length > 0 ? EXIT.conflict : EXIT.done),
  apply(situation) {
    const { model, host, step } = situation
    const { name, port, networks } = requestOf(situation)
    addWorkload(model, {
      name,
      host: host.name,
      kind: "command",
      policy: step.value("restart") ?? "no",
      links: networks.map((network, at) =>
        newLink(network, { ip: at === 0 ? step.value("ip") : null, ifname: `eth${at}` }),
      ),
      alias: step.value("alias"),
      port,
      pidsLimit: Number(step.value("pids-limit")) || null,
    })
    countStart(model, { host: host.name, name })
  },
  perform: async (site, { step }) => site.run(site.hasLimits ? step : step.without("pids-limit")),
}

function commandOf({ model, host, operands: [name] }: Situation): Workload | undefined {
  const workload = named(workloadsOn(model, host), name)
  return workload?.kind === "command" ? workload : undefined
}

const drawWorkload: NonNullable<Chore["draw"]> = (random, model, host) => [anyName(random, workloadsOn(model, host))]

const stop: Chore = {
  command: "ovl stop",
  weight: 2,
  isFavoured: ({ workloads }) => workloads.some((each) => endpointsOf(each).some((link) => link.isConnected)),
  draw: drawWorkload,
  possible: (situation) => isReady(situation.model, situation.host) && commandOf(situation)?.state === "running",
  apply(situation) {
    const workload = commandOf(situation)!
    exit(situation.model, workload)
    situation.model.last.terminated = [{ host: workload.host, name: workload.name }]
  },
}

const remove: Chore = {
  command: "ovl rm",
  weight: 6,
  draw: (random, model, host) => [...drawWorkload(random, model, host), random.happens(0.3) && "--force"],
  possible(situation) {
    const workload = commandOf(situation)
    if (workload === undefined || !isReady(situation.model, situation.host)) return false
    return workload.state !== "waiting" || situation.step.has("force")
  },
  status: (situation) =>
    commandOf(situation)!.state === "running" && !situation.step.has("force") ? EXIT.conflict : EXIT.done,
  apply: (situation) => forget(situation.model, [commandOf(situation)!]),
}

function restarts({ policy }: Workload, { step }: Situation): boolean {
  return policy === "on-failure" ? step.has("failing") : policy !== "no"
}

/** The command ends by itself, with exit status 0 or 1. */
const endCommand: Chore = {
  command: "end-command",
  weight: 3,
  draw: (random, model, host) => [...drawWorkload(random, model, host), random.happens(0.5) && "--failing"],
  possible(situation) {
    const workload = commandOf(situation)
    if (workload === undefined || !liveWorkloads(situation.model).includes(workload)) return false
    return restarts(workload, situation) || isReady(situation.model, situation.host)
  },
  apply(situation) {
    const workload = commandOf(situation)!
    if (restarts(workload, situation)) countStart(situation.model, workload)
    else exit(situation.model, workload)
  },
  isAsynchronous: true,
  async perform(site, { step, operands: [name = ""] }) {
    const pid = site.services(step.host).get(name)
    return site.node(step.host).machine.try(`kill -${step.has("failing") ? "USR1" : "USR2"} ${pid}`)
  },
}

export const WORKLOAD_CHORES = [run, stop, remove, endCommand]
