/** A thousand workloads on one node. */
import type { Client } from "../../src/client/client.ts"

export const ENDPOINTS = 1_000
export const NETWORKS = 20

export function networkOf(place: number): string {
  return `net${place % NETWORKS}`
}

export async function makeNetworks(client: Client): Promise<void> {
  for (let n = 0; n < NETWORKS; n++)
    await client.create("networks", { name: networkOf(n), subnets: [{ subnet: `10.${100 + n}.0.0/16` }] })
}

export function names(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, n) => `${prefix}${n}`)
}
