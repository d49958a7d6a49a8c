/** The page of the container runtimes' network options. */
import { OPTION_TABLE, type OptionRow } from "../../src/plugins/containers/options/option-table.ts"
import { code, page, prose, table } from "./markdown.ts"

const INTRODUCTIONS: Record<keyof typeof OPTION_TABLE, string> = {
  dockerNetwork: "The Compose keys are those of the top-level `networks`.",
  driver: "For `-o` of Docker and Podman, and `driver_opts` of a network in Compose.",
  dockerContainer:
    "The Compose keys are those of a service's `networks`. Names without dashes are options of `--driver-opt`.",
  podmanNetwork: "Names without dashes are options of `-o`, which also takes the [driver options](#driver-options).",
  podmanContainer: "`--ip`, `--ip6`, `--mac-address` and `--network-alias` are the same options.",
  cni: "The fields of the plugin's entry. `ADD` checks them; the warning belongs to the container.",
}

export function containerOptionsPage(): string {
  const sections = Object.entries(OPTION_TABLE).map(([key, { title, rows }]) => {
    const hasCompose = rows.some(({ compose }) => compose)
    const head = ["Option", ...(hasCompose ? ["Compose"] : []), "Handling", "Details"]
    const cells = rows.map((row) => {
      const compose = row.compose?.split(", ").map(code).join(", ") ?? ""
      return [namesOf(row), ...(hasCompose ? [compose] : []), handlingOf(row), prose(row.text)]
    })
    return `## ${title}\n\n${INTRODUCTIONS[key as keyof typeof OPTION_TABLE]}\n\n${table(head, cells)}`
  })
  return page(
    "# Network options of container runtimes",
    table(
      ["Handling", "Meaning"],
      [
        ["honoured", "It works as on a bridge network."],
        [
          "warning",
          "The command succeeds, and `ovl status` reports `container_option_ignored` while the network or container exists.",
        ],
        ["refused", "The command fails, names the option and creates nothing."],
      ],
    ),
    "A network's warning appears on the nodes that have its runtime or one of its endpoints, a container's on its node.\nA network that an earlier release created with a refused option keeps working, with a warning.",
    ...sections,
  )
}

function namesOf({ names }: OptionRow): string {
  return names.map((name) => (name === "*" ? "any other" : code(name))).join(", ")
}

function handlingOf({ handling, unless }: OptionRow): string {
  return unless ? `${handling}, unless ${unless.map(({ text }) => text).join(", or ")}` : handling
}
