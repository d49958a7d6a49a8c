/** The differences that the manual allows. Each names its row of the table, and excuses no more than that row says. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { ROOT } from "../support/environment.ts"
import { ABSENT, type Difference, NO_ANSWER } from "./fact.ts"
import { type Container, GWBRIDGE, type Inventory, type Network } from "./inventory.ts"
import { DISABLE_IPV6, LINK_ALIAS } from "./words.ts"

const PAGE = "docs/reference/docker.md"
const HEADING = "Differences from a bridge network"

export interface Situation {
  bridge: Inventory
  ovl: Inventory
  /** The first number of the engine's version. */
  version: number
  /** The steps so far. */
  steps: readonly string[]
}

export interface Exception {
  /** The beginning of the row's first cell. */
  row: string
  excuses(difference: Difference, situation: Situation): boolean
}

/** True if the two values differ only in that ovl's address is on `network`, where the bridge's is on any other. */
function isOn(network: string, { bridge, ovl }: Difference): boolean {
  return ovl.endsWith(`@${network}`) && bridge.replace(/@\S+$/, `@${network}`) === ovl
}

/** The server's name in an answer. */
const serverOf = (answer: string) => /^(\S+) saw /.exec(answer)?.[1]

function networkOf({ networks }: Inventory, name: string | undefined): Network | undefined {
  return networks.find(({ Name }) => Name === name)
}

const isOfOvl = ({ network }: Difference, { ovl }: Situation) => networkOf(ovl, network)?.Driver === "ovl"

function containerOf({ containers }: Inventory, name: string | undefined): Container | undefined {
  return containers.find(({ Name }) => Name === name)
}

/** Whether the container has an IPv6 address on a network of ovl that is not internal. */
function hasIpv6OnOvl(name: string | undefined, { ovl }: Situation): boolean {
  return Object.entries(containerOf(ovl, name)?.NetworkSettings.Networks ?? {}).some(([network, attachment]) => {
    const { Driver, Internal } = networkOf(ovl, network) ?? {}
    return attachment.GlobalIPv6Address !== "" && Driver === "ovl" && !Internal
  })
}

const withoutIpv6Bindings = (ports: string) =>
  ports
    .split(", ")
    .filter((each) => each.includes("->") && !each.startsWith("::"))
    .join()

const hasFlag = (flag: string, { steps }: Situation) =>
  steps.findLast((step) => /^(re)?start-docker/.test(step))!.includes(flag)

/** The items of a list or of a DNS answer, except those that begin with `start`. */
function without(value: string, start?: string): string {
  const items = value.replace(/^NOERROR /, "NOERROR, ").split(", ")
  return items.filter((item) => start === undefined || !item.startsWith(start)).join()
}

export const EXCEPTIONS: readonly Exception[] = [
  {
    row: "a rule of the host that allows the network's subnet",
    excuses: (found) => found.kind === "host" && isOn(GWBRIDGE, found),
  },
  {
    row: "the address of the default route",
    excuses: (found) =>
      found.kind === "route" &&
      (found.detail === "IPv4" ? isOn(GWBRIDGE, found) : found.ovl === "own@egress0" && found.bridge !== NO_ANSWER),
  },
  {
    row: "the address of a client on the same host",
    excuses: ({ kind, subject, bridge, ovl }) =>
      kind === "published" &&
      subject !== "outside" &&
      serverOf(bridge) === serverOf(ovl) &&
      ovl.endsWith(`@${GWBRIDGE}`),
  },
  {
    row: "a published port, called by a container of another network",
    excuses: ({ kind, subject, target, bridge, ovl }, situation) =>
      kind === "published" &&
      bridge === NO_ANSWER &&
      ovl === `${target} saw ${subject}@${GWBRIDGE}` &&
      hasFlag("--userland-proxy=false", situation),
  },
  {
    row: "a container that has disabled IPv6",
    excuses: ({ kind, subject, detail, bridge, ovl }, situation) => {
      const withoutIpv6 = situation.ovl.containers.filter(
        ({ HostConfig }) => HostConfig.Sysctls?.[DISABLE_IPV6] === "1",
      )
      if (kind === "name")
        return (
          withoutIpv6.length > 0 && detail.startsWith("AAAA ") && without(ovl, "unused-address") === without(bridge)
        )
      const isAffected = situation.version === 28 && withoutIpv6.some(({ Name }) => Name === subject)
      return isAffected && detail === "/etc/hosts" && without(bridge, `${subject}@`) === without(ovl, `${subject}@`)
    },
  },
  {
    row: "the alias of a `--link`",
    excuses: ({ kind, detail, bridge, ovl }, { steps }) =>
      kind === "name" &&
      detail.endsWith(` ${LINK_ALIAS}`) &&
      !bridge.startsWith("NOERROR") &&
      ovl.startsWith("NOERROR") &&
      steps.some((step) => /^restart-docker .*--live-restore/.test(step)),
  },
  {
    row: "an IPv6 client at a published port",
    excuses: ({ kind, subject, target, detail, bridge, ovl }, situation) =>
      (kind === "published" &&
        detail.includes(" for :: ") &&
        hasIpv6OnOvl(target, situation) &&
        (ovl === ABSENT || ovl.endsWith(`saw gateway@${GWBRIDGE}`))) ||
      (kind === "ports" &&
        hasIpv6OnOvl(subject, situation) &&
        !ovl.includes("::") &&
        withoutIpv6Bindings(bridge) === withoutIpv6Bindings(ovl)),
  },
  {
    row: "a connection from the host to a container's address",
    excuses: (found, situation) => found.kind === "from host" && found.ovl === NO_ANSWER && isOfOvl(found, situation),
  },
  {
    row: "a server of the host at the network's gateway",
    excuses: (found, situation) =>
      found.kind === "host" && found.detail === "the gateway" && found.ovl === NO_ANSWER && isOfOvl(found, situation),
  },
  {
    row: "`Gateway` and `IPv6Gateway`",
    excuses: (found, situation) =>
      found.kind === "inspect" &&
      /^(IPv6)?Gateway$/.test(found.detail) &&
      found.ovl === "" &&
      isOfOvl(found, situation),
  },
  {
    row: "`docker network ls`",
    excuses: ({ kind, subject, bridge }) => kind === "network" && subject === GWBRIDGE && bridge === ABSENT,
  },
  {
    row: "the MTU",
    excuses: ({ kind, detail, bridge, ovl }) =>
      kind === "interface" && detail === "MTU" && bridge === "1500" && ovl === "1450",
  },
  {
    row: "the size of a subnet",
    excuses: ({ kind, detail, bridge, ovl }) =>
      (kind === "network" && detail === "subnets" && bridge.replace("some /16", "some /24") === ovl) ||
      (kind === "inspect" && detail === "IPPrefixLen" && bridge === "16" && ovl === "24"),
  },
]

/** The first cell of each row of the table. */
export function rowsOf(page: string): string[] {
  const table = new RegExp(`^#+ ${HEADING}\\n[^|#]*((?:\\|.*\\n)+)`, "m").exec(page)?.[1] ?? ""
  return [...table.matchAll(/^\| (.*?) \|/gm)].map(([, cell]) => cell!).slice(2)
}

/** The exceptions of a walk. Throws if one of them has no row in the manual. */
export function readExceptions(page = readFileSync(join(ROOT, PAGE), "utf8")): readonly Exception[] {
  const rows = rowsOf(page)
  const missing = EXCEPTIONS.find(({ row }) => rows.filter((cell) => cell.startsWith(row)).length !== 1)
  if (missing) throw new Error(`${PAGE}: the table "${HEADING}" needs one row that begins with "${missing.row}"`)
  return EXCEPTIONS
}

/** The row that allows a difference, or null. */
export function rowFor(difference: Difference, situation: Situation, exceptions: readonly Exception[]): string | null {
  return exceptions.find(({ excuses }) => excuses(difference, situation))?.row ?? null
}
