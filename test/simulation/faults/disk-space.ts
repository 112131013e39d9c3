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
