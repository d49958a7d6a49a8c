/**
 * Builds the `ls`, `inspect` and `rm` commands of a resource. This file imports only types from the resource table,
 * because importing the table itself would load every schema.
 */
import type { BaseContext } from "./context.ts"
import type { Query } from "../client/client.ts"
import type { KindOf, Plural, ViewOf } from "../model/resources.ts"
import { type Command, defineCommand, type Task } from "./command.ts"
import { forEachName } from "./for-each-name.ts"
import type { Argument, ArgumentTable, OptionTable } from "./option.ts"
import { type Columns, table } from "./render/text.ts"
import { allTenantsOption } from "./tenant-option.ts"
import { pointToUndo } from "./undo-notice.ts"
import { takesTenant } from "../model/tenants/tenant-hints.ts"
import { tenantOf } from "../model/name-rule.ts"

/** The column that `--all-tenants` puts first in a table. */
const TENANT_COLUMN: Columns<unknown> = { TENANT: (view) => tenantOf(view as { tenant?: string }) }

export interface Noun<P extends Plural> {
  plural: P
  kind: KindOf<P>
  task: Task
}

/** A command's help and options. The options are sent as the query of the request, each under its name. */
type Declaration = Pick<Command, "summary" | "details" | "examples"> & { options?: OptionTable }

interface Listing<View> extends Declaration {
  /** The command's arguments, which are sent in the request's query like the options. */
  arguments?: ArgumentTable
  columns(views: readonly View[], nowMs: number): Columns<View>
  /** Returns the word that `-q` prints for a record. */
  word(view: View): string
  /** Lines for stderr, after the table. */
  notes?(views: readonly View[]): string[]
  /** Prints warnings after the table and the notes. It is not called if the output is JSON. */
  warn?(context: BaseContext, views: readonly View[]): Promise<void>
}

export function listCommand<P extends Plural>({ plural, kind, task }: Noun<P>, listing: Listing<ViewOf<P>>): Command {
  const { columns, word, notes, warn, options = {}, ...help } = listing
  const path = [kind, "ls"]
  return defineCommand({
    path,
    task,
    ...help,
    options: { ...options, ...(takesTenant(path) && allTenantsOption(path)) },
    async run(context) {
      const { "all-tenants": isOfAll, ...query } = { ...context.options, ...context.arguments } as Query
      const views = await (await context.client()).list(plural, query)
      context.writeResult(views, () => {
        if (context.settings.quiet) return views.map((view) => `${word(view)}\n`).join("")
        return table({ ...(isOfAll && TENANT_COLUMN), ...columns(views, context.now()) }, views)
      })
      const { json, quiet } = context.settings
      for (const line of json || quiet ? [] : (notes?.(views) ?? [])) context.notice(line)
      if (!json) await warn?.(context, views)
    },
  })
}

/** Builds the `inspect` command, which prints one record as JSON. */
export function inspectCommand<P extends Plural>(noun: Noun<P>, { options = {}, ...help }: Declaration): Command {
  const { plural, kind, task } = noun
  return defineCommand({
    path: [kind, "inspect"],
    task,
    ...help,
    options,
    arguments: { name: referenceTo(noun, "one") },
    async run(context) {
      context.writeJson(await (await context.client()).get(plural, context.arguments.name, context.options as Query))
    },
  })
}

interface Removal extends Declaration {
  /** Replaces the default name and description of the argument `NAME` in the help. */
  argument?: Pick<Argument, "name" | "description">
  /** Set if `ovl history` has a command that undoes the removal, to which the output then points. */
  hasUndo?: true
}

export function removeCommand<P extends Plural>(
  noun: Noun<P>,
  { options = {}, argument, hasUndo, ...help }: Removal,
): Command {
  const { plural, kind, task } = noun
  return defineCommand({
    path: [kind, "rm"],
    task,
    ...help,
    options,
    arguments: { names: { ...referenceTo(noun, "many"), ...argument } },
    async run(context) {
      const client = await context.client()
      const remove = (name: string) => client.remove(plural, name, context.options as Query)
      const status = await forEachName(context, context.arguments.names, remove)
      return hasUndo ? pointToUndo(context, status) : status
    },
  })
}

/** The argument `NAME`, which refers to existing records. */
export function referenceTo<const Takes extends "one" | "many">({ kind }: Pick<Noun<Plural>, "kind">, takes: Takes) {
  const description = `${/^[aeiou]/.test(kind) ? "An" : "A"} ${kind}'s name or id`
  return { name: "NAME", description, takes, format: kind } as const
}
