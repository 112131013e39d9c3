import { referredBytes } from '../../../core/storage/layout/reference.ts'
import type { SimulatedNode } from '../node.ts'
import { Violation } from '../violation.ts'

const CHECK_MS = 100
/** The collector may borrow the last free space, but only until it has deleted a file. */
const FULL_MS_MAX = 2_000

interface Capacity {
  readonly bytesMax: number
  /** False while a fault is the reason for the lack of space. */
  hadRoom: boolean
  fullSince: number | undefined
}

/**
 * Checks that a node's own work never leaves its disk `full`. It measures the simulated store with
 * its value files, and ignores the level that the node reports.
 */
export class DiskSpaceInvariants {
  readonly #capacities = new Map<SimulatedNode, Capacity>()
  #checkAt = 0

  /** Call after every step. `now` is in virtual milliseconds. */
  check(nodes: readonly SimulatedNode[], now: number): void {
    if (now < this.#checkAt) return
    this.#checkAt = now + CHECK_MS
    for (const node of nodes)
      if (Number.isFinite(node.store.bytesMax)) this.#check(node, nodes, now)
  }

  #check(node: SimulatedNode, nodes: readonly SimulatedNode[], now: number): void {
    const { name, server, process, program, store, disk } = node
    const { bytesMax } = store
    let capacity = this.#capacities.get(node)
    if (capacity?.bytesMax !== bytesMax) {
      capacity = { bytesMax, hadRoom: false, fullSince: undefined }
      this.#capacities.set(node, capacity)
    }
    const { freeBytes } = store.space()
    const fullBytes = server?.deps.limits.diskFullBytes ?? Number.POSITIVE_INFINITY
    // The servers of released builds have no such bound.
    capacity.hadRoom = program === undefined && (capacity.hadRoom || freeBytes >= fullBytes)
    const canWork = process !== undefined && !process.paused && !disk.isSlow && store.delayMs === 0
    const isFull = capacity.hadRoom && canWork && freeBytes < fullBytes
    capacity.fullSince = isFull ? (capacity.fullSince ?? now) : undefined
    if (now - (capacity.fullSince ?? now) <= FULL_MS_MAX) return
    if (isTooSmall(node, nodes, fullBytes)) capacity.hadRoom = false
    else {
      throw new Violation(
        `${name} has filled its own disk: for ${FULL_MS_MAX} ms it has had less than ` +
          `${fullBytes} bytes free, now ${freeBytes}`
      )
    }
  }
}

/**
 * Whether the live data alone fills the disk, and a larger one has accepted that data. A follower
 * has to store it if its log has no majority otherwise.
 */
function isTooSmall(
  { store }: SimulatedNode,
  nodes: readonly SimulatedNode[],
  fullBytes: number
): boolean {
  let liveBytes = 0
  for (const [key, row] of store.image()) liveBytes += key.length + row.length + referredBytes(row)
  const hasLarger = nodes.some((other) => other.store.bytesMax > store.bytesMax)
  return hasLarger && store.bytesMax - liveBytes < fullBytes
}
