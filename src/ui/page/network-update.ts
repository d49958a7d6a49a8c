/** The plan of an action that sets one option of `ovl network update`. */
import type { NetworkUpdate, NetworkView } from "../../model/networks/network.ts"
import { request } from "./api.ts"
import { commandLine } from "./command-line.ts"
import type { Plan } from "./confirm.tsx"

export function planToUpdate({ id, name }: NetworkView, option: string, body: NetworkUpdate, effect: string): Plan {
  return {
    effect,
    commands: [commandLine("ovl network update", [name], { [option]: true })],
    run: () => request<NetworkView>("POST", `/api/v1/networks/${id}/update`, body),
  }
}
