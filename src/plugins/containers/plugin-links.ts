/**
 * Maintains the symbolic links by which container runtimes find ovl. A link dangles after the program has moved, for
 * example into a package.
 */
import { existsSync } from "node:fs"
import type { Component } from "../../agent/components.ts"
import { writeLinkAtomic } from "../../linux/files/atomic-files.ts"
import { messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { isInstalled, type NetworkFiles } from "./network-files.ts"
import { newProblem } from "../../model/problem.ts"

/**
 * Points dangling links to `program` at the start, and reports links that dangle later. If `program` is null, nothing
 * is repaired.
 */
export function pluginLinks(integrations: readonly NetworkFiles[], program: string | null, log: Log): Component {
  const dangling = () => integrations.filter((files) => isInstalled(files) && !existsSync(files.link))
  return {
    start() {
      if (program === null) return
      for (const { link } of dangling()) {
        try {
          writeLinkAtomic(link, program)
          log.info("plugin link repaired", { link, program })
        } catch (error) {
          log.warn("cannot repair plugin link", { link, why: messageOf(error) })
        }
      }
    },
    problems: () =>
      dangling().map(({ runtime, link }) =>
        newProblem("plugin_link_dangling", {
          message: `${link} points to a program that does not exist: containers cannot start on ovl's networks`,
          hint: `ovl install ${runtime}`,
        }),
      ),
  }
}
