/** Tells a capture's filter from its targets. Separate from the parser, which the command line does not load. */
const FIRST_WORD = /^(?:arp|ip|ip6|icmp|icmp6|tcp|udp|host|net|port|src|dst|not)$/
const NOT_IN_NAMES = /[\s!()&|[]/

export function startsFilter(argument: string): boolean {
  return FIRST_WORD.test(argument) || NOT_IN_NAMES.test(argument)
}

/** The first word is a name, even `net` or `src`. A filter may also be one argument, in quotes. */
export function splitTargets(words: readonly string[]): { targets: string[]; filter?: string } {
  const at = words.findIndex((word, index) => index > 0 && startsFilter(word))
  if (at < 0) return { targets: [...words] }
  return { targets: words.slice(0, at), filter: words.slice(at).join(" ") }
}
