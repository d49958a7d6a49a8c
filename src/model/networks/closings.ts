/** The two settings that put a network's traffic under its rules. */

/** Each setting's field in a record, and its key in a file, which is also its option. */
export const CLOSINGS = [
  { field: "closed", key: "closed" },
  { field: "closedEgress", key: "closed-egress" },
] as const
