/** Keeps clients calling while a step is performed, and compares what they lose with their budgets and with what the nodes report. */
import { join } from "node:path"
import { namespaceOf, type Problem } from "../checks/check.ts"
import { placeOf } from "../checks/services.ts"
import { isRunning } from "../model.ts"
import { SERVICE_PORT } from "../service.ts"
import type { Site } from "../site.ts"
import { type Change, type Client, clientsOf, harmsHost, lingerMsOf, unansweredPorts } from "./budgets.ts"
import { falseAlarms, type Sample, unreportedFailures } from "./truth.ts"
import { watchForAbsence } from "../../support/wait.ts"

/** Those of services come first. */
const CLIENTS_MAX = 12

interface Seen {
  requests: number
  failures: { atMs: number; why: string }[]
  answeredAtMs: number[]
  startFailure?: string
  /** The receiver of the open connection, and how that ended. */
  openTo?: string
  openFailure?: string
}

export class Watch {
  /** Of all steps so far. */
  requests = 0
  /** The steps with a client, and those with one of a service. */
  readonly steps = { watched: 0, withService: 0 }

  async during<T>(site: Site, change: Change, perform: () => Promise<T>): Promise<{ result: T; problems: Problem[] }> {
    const clients = clientsOf(change).slice(0, CLIENTS_MAX)
    const performAndLinger = async () => {
      const result = await perform()
      await watchForAbsence(lingerMsOf(change, clients))
      return result
    }
    if (clients.length === 0) return { result: await performAndLinger(), problems: [] }
    this.steps.watched++
    if (clients.some(({ isOfService }) => isOfService)) this.steps.withService++
    const plan = JSON.stringify(planOf(site, change, clients))
    const command = ["python3", "-S", join(import.meta.dir, "clients.py"), plan]
    await using program = Bun.spawn(command, { stdin: "pipe", stdout: "pipe", stderr: "inherit" })
    const reader = program.stdout.getReader()
    if ((await reader.read()).done) throw new Error("the clients of the step did not start")
    reader.releaseLock()
    const result = await performAndLinger()
    await program.stdin.end()
    const text = Buffer.concat(await Array.fromAsync(program.stdout)).toString()
    const { seen, samples } = JSON.parse(text) as { seen: Seen[]; samples: Sample[] }
    this.requests += seen.reduce((sum, { requests }) => sum + requests, 0)
    const requests = seen.map(({ failures, answeredAtMs }, at) => {
      return { text: clientText(clients[at]!), failedAtMs: failures.map(({ atMs }) => atMs), answeredAtMs }
    })
    const problems = [
      ...clients.flatMap((client, at) => lossesOf(client, seen[at]!)),
      ...unreportedFailures(requests, samples),
      ...(harmsHost(change) ? [] : falseAlarms(samples, unansweredPorts(change))),
    ]
    return { result, problems }
  }
}

function planOf(site: Site, { before }: Change, clients: readonly Client[]) {
  const servers = clients.flatMap(({ receivers }) => receivers).map((each) => [placeOf(each), namespaceOf(site, each)])
  const socketOf = (name: string) => site.node(name).machine.file("/run/ovl/ovl.sock")
  return {
    port: SERVICE_PORT,
    sockets: Object.fromEntries(before.hosts.filter(isRunning).map(({ name }) => [name, socketOf(name)])),
    servers: Object.fromEntries(servers),
    clients: clients.map(({ from, to, port, name }) => ({
      namespace: from ? namespaceOf(site, from) : site.cluster.outside.netns,
      address: from ? to : site.node(to).address,
      port,
      name,
    })),
  }
}

function clientText({ from, to, port }: Client): string {
  return `${from ? placeOf(from) : "outside"} to ${to} port ${port}`
}

function lossesOf(client: Client, { requests, failures, startFailure, openTo, openFailure }: Seen): Problem[] {
  const { lasting, budgetMs } = client
  const loss = (kind: string, what: string) => ({ kind, text: `${clientText(client)}: ${what}` })
  if (startFailure) return [loss("request before the step", startFailure)]
  const times = failures.map(({ atMs }) => atMs)
  const failingMs = Math.max(...times) - Math.min(...times)
  const losses: Problem[] = []
  if (failures.length > 0 && (budgetMs === 0 || failingMs > budgetMs)) {
    const reasons = [...new Set(failures.map(({ why }) => why))].join(", ")
    const what = `${failures.length} of ${requests} failed during ${failingMs} ms (${reasons}); the budget is ${budgetMs} ms`
    losses.push(loss("failed requests", what))
  }
  if (openFailure && lasting.some((each) => placeOf(each) === openTo))
    losses.push(loss("open connection", `the one to ${openTo} has ended with ${openFailure}`))
  return losses
}
