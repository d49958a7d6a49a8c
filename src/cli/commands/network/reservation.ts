/** The command `reservation ls`. */
import { listCommand } from "../../resource-commands.ts"

export const reservationLs = listCommand(
  { plural: "reservations", kind: "reservation", task: "Networks" },
  {
    summary: "List the addresses that are reserved for stopped containers",
    details:
      "A reservation ends when its container, its network or its node is removed, or when the address is needed.",
    examples: [
      { what: "Those of all nodes", line: "ovl reservation ls" },
      { what: "Only the containers' names", line: "ovl reservation ls -q" },
    ],
    columns: () => ({
      CONTAINER: ({ container }) => container,
      NETWORK: ({ network }) => network,
      NODE: ({ node }) => node,
      IP: ({ addresses }) => addresses.join(" "),
    }),
    word: ({ container }) => container,
  },
)
