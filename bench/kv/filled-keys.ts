/** The keys that programs/fill.ts writes. */
export const FOLDERS = 10
export const VALUE_BYTES = 100
