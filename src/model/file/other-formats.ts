/** Recognises the files of other programs and commands, so that they get one message and not one for each key. */
import { isObject, valueAt } from "./schema-lookup.ts"

const COMPOSE =
  "this is a file of Docker Compose: run it with `docker compose up`, and give its networks `driver: ovl` (docs/tasks/compose.md)"
const CONTAINERLAB =
  "this is a file of containerlab: in a lab file of ovl, its nodes are `workloads`, and each link is one of the `networks` (docs/labs/routed-lab.md)"

/** Returns the top-level key that shows the file's kind, and the message. `known` has the keys of the expected format. */
export function otherFormat(
  data: Record<string, unknown>,
  known: readonly string[],
): { key: string; why: string } | null {
  if (isObject(valueAt(data, ["topology", "nodes"]))) return { key: "topology", why: CONTAINERLAB }
  if (isCompose(data)) return { key: "services", why: COMPOSE }
  if ("apiVersion" in data && "kind" in data)
    return { key: "apiVersion", why: "this is a manifest of Kubernetes, for `kubectl apply`" }
  const labKey = ["workloads", "nodes"].find((key) => isObject(data[key]) && !known.includes(key))
  if (labKey) return { key: labKey, why: `unknown key ${labKey}: this is a lab file, for \`ovl lab up\`` }
  const daemonKey = ["data-dir", "run-dir", "advertise"].find((key) => key in data)
  return daemonKey ? { key: daemonKey, why: "this is a configuration file, for --config" } : null
}

function isCompose({ services, nodes, workloads }: Record<string, unknown>): boolean {
  if (!isObject(services) || nodes || workloads) return false
  return Object.values(services).some((each) => isObject(each) && (each.image || each.build) && !each.network)
}
