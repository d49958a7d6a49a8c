/** Replaces the certificate authority: docs/operate/lost-access.md. */
import { type Chore, EXIT } from "../chore.ts"
import { startDaemon } from "../life-cycle.ts"
import { allRun, isReady, isRunning, type Model, members, servers } from "../model.ts"
import { start } from "./hosts.ts"

function endAccess(model: Model): void {
  model.tokens = []
  model.presharedToken &&= "ended"
  // The nodes do not follow a server that is restored from it.
  model.backup = null
  model.rotatedAt = model.now
}

const rotate: Chore = {
  command: "ovl authority rotate",
  weight: 3,
  possible: ({ model, host }) => isReady(model, host),
  status: ({ model }) => (allRun(model) ? EXIT.done : EXIT.conflict),
  apply: ({ model }) => endAccess(model),
}

/** A server rotates with `--without` this host, whose daemon then starts with a new token. */
const rotateWithout: Chore = {
  command: "rotate-without",
  weight: 10,
  possible: (situation) => {
    const { model, host } = situation
    const othersRun = members(model).every((each) => each === host || isRunning(each))
    const keepsMajority = host.role === "client" || servers(model).length > 2
    return start.possible(situation) && othersRun && keepsMajority
  },
  apply({ model, host }) {
    endAccess(model)
    startDaemon(model, host)
  },
  isAsynchronous: true,
  async perform(site, { model, host }) {
    const server = site.node(servers(model).find(isRunning)!.name)
    const node = site.node(host.name)
    server.ovl(["authority", "rotate", "--without", host.name])
    const limits = host.tenants ? ["--limited", ...host.tenants.map((name) => `--tenant=${name}`)] : []
    const token = server.ovl(["token", "create", "--role", host.role!, ...limits])
    await node.launch(["join", server.address, "--token", token, "--advertise", node.address])
  },
}

export const AUTHORITY_CHORES = [rotate, rotateWithout]
