/**
 * Plans the changes of the sets of learnt addresses. It remembers each workload's keys, because the kernel can list
 * only a whole set.
 */
import type { Family } from "../../model/addresses/ip.ts"
import { EDGE_TABLE, LEARNT_LIFETIME_MS, type LearntAddress, type LearntOf } from "../../model/kernel/edge.ts"
import {
  DELETE_ELEMENT,
  FAMILY_INET,
  type NetfilterSocket,
  NEW_ELEMENT,
  type NftChange,
} from "../../netlink/nfnetlink.ts"
import { changeMapElements, readElements, readExpiry } from "../../netlink/nft-elements.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { addressHex } from "../firewall/conntrack.ts"
import { type CompiledClient, familyOfHex, TAG_CHARS } from "./clients.ts"
import { learntSet } from "./table.ts"

/** The shortest lifetime that is written. The kernel rounds down to its tick, and takes 0 for the whole timeout. */
const LIFETIME_MIN_MS = 1_000

/** The remaining lifetimes of set elements by their keys, which are in hexadecimal. */
type Elements = Map<string, number>

export interface LearntPlan {
  changes: NftChange[]
  /** Call this when the kernel has committed the changes. */
  done: () => void
}

export class LearntSets {
  /** The keys that the kernel may have, by the workload's id. Some of them may have expired. */
  #keys = new Map<string, Set<string>>()

  /** Adding an element again does not renew it before Linux 6.12, so a known element is deleted first. */
  add(id: string, client: CompiledClient, addresses: readonly LearntAddress[]): LearntPlan {
    const added = elementsOf(client, addresses)
    const known = [...added.keys()].filter((key) => this.#keys.get(id)?.has(key))
    return this.#plan(id, known, added)
  }

  remove(id: string, client: CompiledClient, addresses: readonly LearntAddress[]): LearntPlan {
    return this.#plan(id, [...elementsOf(client, addresses).keys()], new Map())
  }

  /** Deletes the elements of a workload's former sources and selectors, and adds those of its new ones. */
  follow(id: string, before: CompiledClient | undefined, after: CompiledClient | null, learntOf: LearntOf): LearntPlan {
    const known = this.#keys.get(id) ?? new Set()
    const isOwn = after && ownerTest(after)
    const gone = before && exceeds(before, after) ? [...known].filter((key) => !isOwn?.(key)) : []
    const added = after && exceeds(after, before) ? elementsOf(after, learntOf(id), known) : new Map()
    return this.#plan(id, gone, added)
  }

  /** Takes over the `installed` keys: deletes those of no workload or rule, and adds what `learntOf` has beyond them. */
  adopt(installed: readonly string[], clients: ReadonlyMap<string, CompiledClient>, learntOf: LearntOf): LearntPlan {
    const bySource = Map.groupBy(installed, sourceOf)
    const keys = new Map<string, Set<string>>()
    const gone = new Set(installed)
    const added: Elements = new Map()
    for (const [id, client] of clients) {
      if (client.tags.size === 0) continue
      const own = new Set(client.addresses.flatMap((each) => bySource.get(each) ?? []).filter(ownerTest(client)))
      for (const key of own) gone.delete(key)
      for (const [key, lifetimeMs] of elementsOf(client, learntOf(id), own)) {
        added.set(key, lifetimeMs)
        own.add(key)
      }
      keys.set(id, own)
    }
    const done = () => {
      this.#keys = keys
    }
    return { changes: changesOf([...gone], added), done }
  }

  #plan(id: string, gone: readonly string[], added: Elements): LearntPlan {
    const done = () => {
      const keys = this.#keys.getOrInsertComputed(id, () => new Set())
      for (const key of gone) keys.delete(key)
      for (const key of added.keys()) keys.add(key)
      if (keys.size === 0) this.#keys.delete(id)
    }
    return { changes: changesOf(gone, added), done }
  }
}

export function installedKeys(socket: NetfilterSocket): string[] {
  return FAMILIES.flatMap((family) => [...readElements(socket, FAMILY_INET, EDGE_TABLE, learntSet(family)).keys()])
}

/** Reads the longest remaining lifetime of a learnt address among the workload's sources, or 0. */
export function readLeftMs(socket: NetfilterSocket, client: CompiledClient, address: LearntAddress): number {
  const read = (key: string) => readExpiry(socket, FAMILY_INET, EDGE_TABLE, learntSet(familyOfKey(key)), key)
  return Math.max(0, ...elementsOf(client, [address]).keys().map(read))
}

function elementsOf(
  client: CompiledClient,
  addresses: Iterable<LearntAddress>,
  except?: ReadonlySet<string>,
): Elements {
  const elements: Elements = new Map()
  for (const { selector, address, leftMs = LEARNT_LIFETIME_MS } of addresses) {
    const tag = client.tags.get(selector)
    const destination = addressHex(address)
    if (tag === undefined) continue
    for (const source of client.addresses) {
      const key = source + tag + destination
      if (source.length !== destination.length || except?.has(key)) continue
      // Several names of a wildcard may have the same address.
      const longestMs = Math.max(elements.get(key) ?? LIFETIME_MIN_MS, Math.ceil(leftMs))
      elements.set(key, Math.min(longestMs, LEARNT_LIFETIME_MS))
    }
  }
  return elements
}

/** The kernel refuses to delete an element that has expired, so each element of `gone` is added first. */
function changesOf(gone: readonly string[], added: Elements): NftChange[] {
  const change = (type: number, keys: Iterable<string>, lifetimes?: Elements) =>
    [...Map.groupBy(keys, familyOfKey)].flatMap(([family, ofFamily]) => {
      const elements = ofFamily.map((key) => [key, "", lifetimes?.get(key)] as const)
      return changeMapElements(type, EDGE_TABLE, learntSet(family), elements)
    })
  return [...change(NEW_ELEMENT, gone), ...change(DELETE_ELEMENT, gone), ...change(NEW_ELEMENT, added.keys(), added)]
}

/** Returns true if `client` can have an element that `other` cannot. */
function exceeds(client: CompiledClient, other: CompiledClient | null | undefined): boolean {
  if (client.tags.size === 0) return false
  if (!other || client.tags.keys().some((selector) => !other.tags.has(selector))) return true
  return client.addresses.some((each) => !other.addresses.includes(each))
}

/** Returns a test of whether a key has one of the workload's sources and one of its tags. */
function ownerTest({ addresses, tags }: CompiledClient): (key: string) => boolean {
  const own = new Set(tags.values())
  return (key) => {
    const source = sourceOf(key)
    return addresses.includes(source) && own.has(key.slice(source.length, source.length + TAG_CHARS))
  }
}

function sourceOf(key: string): string {
  return key.slice(0, (key.length - TAG_CHARS) / 2)
}

function familyOfKey(key: string): Family {
  return familyOfHex(sourceOf(key))
}
