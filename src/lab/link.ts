/** `ovl lab link down|up A B`: blocks or restores a link of a running lab. The state is kept in the kernel only. */
import { OvlError } from "../base/errors.ts"
import { listHosts } from "./host/namespaces.ts"
import { lockLab } from "./lock.ts"
import { LabPaths, SWITCH_NAMESPACE } from "./paths.ts"
import { applySteps } from "./underlay/apply.ts"
import { observeUnderlay } from "./underlay/observe.ts"
import type { ObservedUnderlay } from "./underlay/plan.ts"
import { sortedPair } from "./underlay/desired.ts"

/**
 * Two hosts: frames between them are dropped. A host and the switch: the host's cable is set down. Idempotent. Errors:
 * host_not_found, lab_link_invalid (usage), lab_incomplete, lab_busy (conflict), lab_inside, lab_cut_refused.
 */
export function setLinkState(lab: string, a: string, b: string, state: "up" | "down"): void {
  const paths = new LabPaths(lab)
  using _lock = lockLab(paths)
  const observed = observeUnderlay(paths)
  checkEnds(paths, observed, a, b)
  if (a === SWITCH_NAMESPACE || b === SWITCH_NAMESPACE) {
    const name = a === SWITCH_NAMESPACE ? b : a
    applySteps(paths, [{ do: "link-set", ns: SWITCH_NAMESPACE, name, up: state === "up" }])
    return
  }
  const pair = sortedPair([a, b])
  const others = observed.blockedLinks.filter((each) => each.join(" ") !== pair.join(" "))
  applySteps(paths, [
    { do: "blocked-links-set", ns: SWITCH_NAMESPACE, links: state === "up" ? others : [...others, pair] },
  ])
}

function checkEnds(paths: LabPaths, observed: ObservedUnderlay, a: string, b: string): void {
  const pinned = listHosts(paths)
  for (const name of [a, b]) {
    if (name === SWITCH_NAMESPACE) continue
    if (!pinned.includes(name))
      throw new OvlError("host_not_found", `lab ${paths.lab} has no host ${name}`, {
        kind: "not_found",
        hint: `its hosts: ${[...pinned, SWITCH_NAMESPACE].join(", ")}`,
      })
    if (!observed.switch?.ports.has(name))
      throw new OvlError("lab_incomplete", `lab ${paths.lab}: the cable of ${name} is missing`, {
        hint: "repair the lab with `ovl lab up`",
      })
  }
  if (a === b)
    throw new OvlError("lab_link_invalid", `lab link: ${a} is named twice: a link has two different ends`, {
      kind: "usage",
      hint: `name another node, or ${SWITCH_NAMESPACE}`,
    })
}
