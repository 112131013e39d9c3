import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'

export function setFreeBytes({ disk, store }: SimulatedNode, bytes: number): void {
  disk.bytesMax = store.bytesMax = Number.POSITIVE_INFINITY
  disk.bytesMax = bytes + usedBy(disk)
  store.bytesMax = bytes + usedBy(store)
}

export function usedBy(of: SimulatedNode['disk'] | SimulatedNode['store']): number {
  if ('usedBytes' in of) return of.usedBytes
  const before = of.bytesMax
  of.bytesMax = 1e9
  const used = 1e9 - of.space().freeBytes
  of.bytesMax = before
  return used
}

export const lowBytesOf = ({ server }: SimulatedNode): number =>
  (server?.deps.limits ?? NODE_LIMITS).diskLowBytes

/** Leaves `freeBytes` for rows and value files. Returns a function that lifts the limit. */
export function limitStore({ store }: SimulatedNode, freeBytes: number): () => void {
  store.bytesMax = freeBytes + usedBy(store)
  return () => {
    store.bytesMax = Number.POSITIVE_INFINITY
  }
}

/** Like `limitStore`, but leaves as little for the log and the value files. */
export function limitStoreAndLog(node: SimulatedNode, freeBytes: number): () => void {
  setFreeBytes(node, freeBytes)
  node.store.sharedDisk = node.disk
  return () => {
    node.store.sharedDisk = undefined
    node.disk.bytesMax = node.store.bytesMax = Number.POSITIVE_INFINITY
  }
}

/**
 * Makes the disk refuse writes, as a quota or a lack of inodes does, while it reports ample space.
 * Returns a function that gives it that space.
 */
export function refuseWrites(node: SimulatedNode): () => void {
  const { disk } = node
  const ampleBytes = 64 * lowBytesOf(node)
  disk.bytesMax = Number.POSITIVE_INFINITY
  // Less than any record of the log, but enough for the note that the node leaves at its exit.
  disk.bytesMax = usedBy(disk) + 15
  disk.overreportedBytes = ampleBytes
  return () => {
    disk.bytesMax += disk.overreportedBytes
    disk.overreportedBytes = 0
  }
}
