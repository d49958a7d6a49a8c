/** Assembles stored objects into the network entries of a file for `ovl apply`, in time slices. */
import { compareTexts } from "../../base/sort.ts"
import { forEachInSlices, sortInSlices } from "../../linux/runtime/slices.ts"
import { type FileEntry, type FileObject, networkEntry } from "../../model/file/export.ts"
import { foldName } from "../../model/names.ts"

/**
 * Returns the networks' entries sorted by name, so that the same objects always give the same file. If `names` is
 * given, only these networks are included.
 */
export async function exportedEntries(
  objects: Iterable<FileObject>,
  names?: readonly string[],
): Promise<[name: string, entry: FileEntry][]> {
  const wanted = names && new Set(names.map(foldName))
  const byNetwork = new Map<string, FileObject[]>()
  await forEachInSlices(objects, (object) => {
    if (wanted?.has(foldName(object.network)) ?? true) byNetwork.getOrInsert(object.network, []).push(object)
  })
  const entries: [string, FileEntry][] = []
  const sorted = await sortInSlices([...byNetwork], ([a], [b]) => compareTexts(a, b))
  await forEachInSlices(sorted, ([name, parts]) => entries.push([name, networkEntry(parts)]))
  return entries
}
