/** Asks for a feature that a member's release lacks: docs/operate/upgrade.md. */
import { anyName, type Chore, EXIT } from "../chore.ts"
import { hasOldMember, isReady, members, type Network, named, OLD_RELEASE } from "../model.ts"

/** Returns the commands that wait for every node. A promotion waits for fewer nodes, and `make-server` tries it. */
const commandsOn = ({ name, secure }: Network) => [
  "undo 1",
  "network create too-new --proxy-labels",
  `network update ${name} --proxy-labels`,
  `network update ${name} --no-proxy-labels`,
  ...(secure ? [] : [`network update ${name} --secure`]),
]

/** Each command must be refused with the names of the old members. The checks then show that nothing has changed. */
const tryTooNew: Chore = {
  command: "try-new-features",
  weight: 3,
  draw: (random, model) => [anyName(random, model.networks)],
  possible: ({ model, host, operands: [name] }) =>
    isReady(model, host) && !host.isOld && hasOldMember(model) && !!named(model.networks, name)?.subnet,
  async perform(site, { model, host, operands: [name] }) {
    const old = members(model).flatMap((each) => (each.isOld ? `${each.name} (${OLD_RELEASE})` : []))
    const wrong = commandsOn(named(model.networks, name)!).flatMap((command) => {
      const { status, stderr } = site.node(host.name).try(command)
      const isRefused = status === EXIT.conflict && old.every((each) => stderr.includes(each))
      return isRefused ? [] : `ovl ${command}: exit status ${status}: ${stderr}`
    })
    if (wrong.length > 0) throw new Error(`not refused because of ${old.join(", ")}:\n${wrong.join("\n")}`)
  },
}

export const TOO_NEW_CHORES = [tryTooNew]
