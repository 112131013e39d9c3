import { isOutOfSpace } from '../../../../src/base/platform/disk.ts'
import { referredBytes } from '../../../../src/core/storage/layout/reference.ts'
import type { SimulatedNode } from '../../../../src/testing/simulation/node.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'

const CHECK_MS = 100
/** The collector may borrow the last free space, but only until it has deleted a file. */
const FULL_MS_MAX = 2_000

/** Each has a capacity of its own. Value files count toward both, and a full disk fills both. */
const VOLUMES = ['disk', 'store'] as const
type Volume = (typeof VOLUMES)[number]

interface Capacity {
  /** The sizes that bound the volume. A fault has changed one if they differ. */
  readonly limits: string
  /** False while a fault is the reason for the lack of space. */
  hadRoom: boolean
  fullSince: number | undefined
  /** Why the node had last exited when it got this capacity. */
  readonly earlierFault: Error | undefined
}

/**
 * Checks that a node's own work never leaves its disk `full`. It measures the simulated store and
 * the log's disk, and ignores the level that the node reports.
 */
export class DiskSpaceInvariants {
  readonly #capacities = new Map<SimulatedNode[Volume], Capacity>()
  #checkAt = 0

  /** Call after every step. `now` is in virtual milliseconds. */
  check(nodes: readonly SimulatedNode[], now: number): void {
    if (now < this.#checkAt) return
    this.#checkAt = now + CHECK_MS
    for (const node of nodes) {
      for (const volume of VOLUMES)
        if (Number.isFinite(node[volume].bytesMax)) this.#check(node, volume, nodes, now)
    }
  }

  #check(node: SimulatedNode, volume: Volume, nodes: readonly SimulatedNode[], now: number): void {
    const { name, server, process, program, store, disk } = node
    const isShared = volume === 'store' && store.sharedDisk !== undefined
    const limits = (isShared ? [store.bytesMax, disk.bytesMax] : [node[volume].bytesMax]).join()
    let capacity = this.#capacities.get(node[volume])
    if (capacity?.limits !== limits) {
      capacity = { limits, hadRoom: false, fullSince: undefined, earlierFault: node.fault }
      this.#capacities.set(node[volume], capacity)
    }
    const overreportedBytes = volume === 'disk' ? disk.overreportedBytes : 0
    const freeBytes = node[volume].space().freeBytes - overreportedBytes
    const fullBytes = server?.deps.limits.diskFullBytes ?? Number.POSITIVE_INFINITY
    // The servers of released builds have no such bound.
    capacity.hadRoom = program === undefined && (capacity.hadRoom || freeBytes >= fullBytes)
    const what = `${name} has filled the disk of its ${volume === 'disk' ? 'log' : 'store'}`
    const { fault } = node
    const hasRunOut = volume === 'disk' && fault !== capacity.earlierFault && isOutOfSpace(fault)
    // A node cannot foresee a quota, which lies below the space that the disk reports.
    if (hasRunOut && capacity.hadRoom && overreportedBytes === 0)
      throw new Violation(`${what}, and has exited: ${fault?.message}`)
    const canWork = process !== undefined && !process.paused && !disk.isSlow && store.delayMs === 0
    const isFull = capacity.hadRoom && canWork && freeBytes < fullBytes
    capacity.fullSince = isFull ? (capacity.fullSince ?? now) : undefined
    if (now - (capacity.fullSince ?? now) <= FULL_MS_MAX) return
    if (isTooSmall(node, volume, nodes, fullBytes)) capacity.hadRoom = false
    else {
      throw new Violation(
        `${what}: for ${FULL_MS_MAX} ms it has had less than ${fullBytes} bytes free, ` +
          `now ${freeBytes}`
      )
    }
  }
}

/**
 * Whether the live data alone fills the disk, and a larger one has accepted that data. A follower
 * has to store it if its log has no majority otherwise.
 */
function isTooSmall(
  node: SimulatedNode,
  volume: Volume,
  nodes: readonly SimulatedNode[],
  fullBytes: number
): boolean {
  let liveBytes = 0
  for (const [key, row] of node.store.image())
    liveBytes += referredBytes(row) + (volume === 'store' ? key.length + row.length : 0)
  const { bytesMax } = node[volume]
  const hasLarger = nodes.some((other) => other[volume].bytesMax > bytesMax)
  return hasLarger && bytesMax - liveBytes < fullBytes
}
