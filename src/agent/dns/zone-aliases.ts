/** Asks a zone's servers, and follows a CNAME that leaves the zone as if the client had asked for its target. */
import { ALIAS_QUERIES_MAX, joinAnswers, queryForTarget } from "../../dns/aliases.ts"
import { type Resolution, replyTo } from "../../dns/answer.ts"
import { type Query, RCODE } from "../../dns/message.ts"
import { rcodeOf } from "../../dns/response.ts"
import type { ForwardedZones, ZoneQuery } from "./forwarded-zones.ts"

type Reply = (response: Uint8Array) => void

/** Where the names of one client come from. Its egress rules apply to the name that it has asked for, not to targets. */
export interface NameSources {
  zones: Pick<ForwardedZones, "forward">
  resolve: (query: Query) => Resolution
  askResolvers: (query: Query, reply: Reply) => void
}

/** Calls `reply` once, possibly before this function returns. */
export function askZone(sources: NameSources, asked: ZoneQuery, reply: Reply, queriesLeft = ALIAS_QUERIES_MAX): void {
  const { query, transport } = asked
  sources.zones.forward(asked, (response) => {
    const target = queryForTarget(query, response)
    if (!target) return reply(response)
    if (queriesLeft === 0) return reply(replyTo(query, transport, RCODE.serverFailure))
    const join = (further: Uint8Array) =>
      reply(joinAnswers({ query, response }, { query: target, response: further }, transport))
    const source = sources.resolve(target)
    if ("forward" in source) return sources.askResolvers(target, join)
    // An attached host is refused outside names, so its own resolver has to follow the alias.
    if ("reply" in source) return rcodeOf(source.reply!) === RCODE.refused ? reply(response) : join(source.reply!)
    if ("message" in source.own) return join(source.own.message)
    const { zone } = source.own
    // The zone's server has already followed the aliases within its zone.
    if (zone.id === asked.zone.id) return reply(response)
    askZone(sources, { ...asked, zone, query: target }, join, queriesLeft - 1)
  })
}
