/** The fields that a filter can select in one element of an answer. */

export type Shape = "string" | "number" | "boolean" | { list: Shape } | { map: Shape } | Struct

export interface Struct {
  fields: Record<string, Shape>
}

const strings: Shape = { list: "string" }
const stringMap: Shape = { map: "string" }
const indexes = { CreateIndex: "number", ModifyIndex: "number" } as const
const addresses: Shape = { map: { fields: { Address: "string", Port: "number" } } }
const weights: Shape = { fields: { Passing: "number", Warning: "number" } }

const nodeFields = {
  ID: "string",
  Node: "string",
  Address: "string",
  Datacenter: "string",
  TaggedAddresses: stringMap,
  ...indexes,
} as const

const node: Struct = { fields: { ...nodeFields, Meta: stringMap } }

const service: Struct = {
  fields: {
    Kind: "string",
    ID: "string",
    Service: "string",
    Tags: strings,
    Address: "string",
    Port: "number",
    Meta: stringMap,
    TaggedAddresses: addresses,
    Weights: weights,
    EnableTagOverride: "boolean",
    ...indexes,
  },
}

const check: Struct = {
  fields: {
    Node: "string",
    CheckID: "string",
    Name: "string",
    Status: "string",
    Notes: "string",
    Output: "string",
    ServiceID: "string",
    ServiceName: "string",
    ServiceTags: strings,
    Type: "string",
    ...indexes,
  },
}

/** An element of `catalog/service/NAME`. */
const flat: Struct = {
  fields: {
    ...nodeFields,
    NodeMeta: stringMap,
    ServiceKind: "string",
    ServiceID: "string",
    ServiceName: "string",
    ServiceTags: strings,
    ServiceAddress: "string",
    ServicePort: "number",
    ServiceMeta: stringMap,
    ServiceTaggedAddresses: addresses,
    ServiceWeights: weights,
    ServiceEnableTagOverride: "boolean",
  },
}

/** An element of `health/service/NAME`. */
const health: Struct = { fields: { Node: node, Service: service, Checks: { list: check } } }

export const SHAPES = { node, service, check, flat, health }
