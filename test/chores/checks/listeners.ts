/**
 * Every daemon serves the loopback API without a token and the remote one with TLS, and refuses a join token. A daemon
 * of this tree also refuses its keys to an ordinary user, and shows no token in its command line.
 */
import { readFileSync } from "node:fs"
import { containsToken } from "../../../src/model/nodes/tokens.ts"
import type { TestNode } from "../../support/cluster.ts"
import { asUser, NOBODY } from "../../support/users.ts"
import { hasQuorum, isRunning } from "../model.ts"
import { HTTPS_PORT } from "../site.ts"
import { type Check, differences } from "./check.ts"

/** The status is 000 if nothing answers. */
function statusOf({ machine }: TestNode, url: string, token: string | null = null, user: string[] = []): string {
  const header = token === null ? [] : ["-H", `Authorization: Bearer ${token}`]
  return machine.try([...user, "curl", "-qsk", "-m", "5", "-o", "/dev/null", "-w", "%{http_code}", ...header, url])
    .stdout
}

export const listeners: Check = (site, model) =>
  model.hosts.filter(isRunning).flatMap((host) => {
    const node = site.node(host.name)
    const local = "http://127.0.0.1:8500"
    const remote = `https://${node.address}:${HTTPS_PORT}`
    const wanted = ["loopback 200", "remote 401"]
    const found = [
      `loopback ${statusOf(node, `${local}/openapi.json`)}`,
      `remote ${statusOf(node, `${remote}/api/v1/nodes`)}`,
    ]
    if (site.joinOnlyToken !== null && hasQuorum(model)) {
      wanted.push("join-only token 403")
      found.push(`join-only token ${statusOf(node, `${remote}/api/v1/nodes`, site.joinOnlyToken)}`)
    }
    if (!host.isOld) {
      const showsToken = containsToken(readFileSync(`/proc/${node.daemon!.pid}/cmdline`, "latin1"))
      wanted.push("ordinary user 403", "token shown false")
      found.push(
        `ordinary user ${statusOf(node, `${local}/v1/kv/?keys`, null, asUser(NOBODY))}`,
        `token shown ${showsToken}`,
      )
    }
    return differences("listeners", host.name, wanted, found)
  })
