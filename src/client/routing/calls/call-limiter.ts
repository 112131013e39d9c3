import { Semaphore, type Slot } from '../../../base/platform/semaphore.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'

interface GroupSlots {
  running: number
  readonly queued: Set<Slot>
}

export interface CallSlot {
  /** Is `released` while the call runs beyond the capacity. */
  readonly slot: Slot
  /** Undefined if groups have no minimum. */
  readonly group: GroupSlots | undefined
}

/**
 * Limits the calls that run at a time. A free slot goes to the oldest queued call. A group with
 * fewer than `perGroupMin` running calls needs no slot, so that the calls for stalled groups cannot
 * stop all others. The calls of a group start in order. Calls without a group count as one group.
 */
export class CallLimiter {
  readonly #shared: Semaphore
  readonly #perGroupMin: number
  readonly #groups = new Map<GroupId | undefined, GroupSlots>()
  /** The groups that have fallen below their minimum while they had queued calls. */
  readonly #belowMin = new Set<GroupSlots>()
  #beyondCapacity = 0

  constructor(capacity: number, perGroupMin = 0) {
    this.#shared = new Semaphore(capacity)
    this.#perGroupMin = perGroupMin
  }

  get holders(): number {
    return this.#shared.holders + this.#beyondCapacity
  }

  get waiting(): number {
    return this.#shared.waiting
  }

  /** `onGranted` is called only for a queued slot. */
  acquire(id: GroupId | undefined, onGranted: () => void, weight = 1): CallSlot {
    if (this.#perGroupMin === 0)
      return { slot: this.#shared.acquire(onGranted, weight) as Slot, group: undefined }
    const group = this.#slotsOf(id)
    const slot = this.#shared.acquire(() => {
      group.queued.delete(slot)
      group.running++
      onGranted()
    }, weight) as Slot
    if (slot.state === 'queued' && group.queued.size === 0 && group.running < this.#perGroupMin)
      this.#exceedCapacity(slot)
    if (slot.state === 'queued') group.queued.add(slot)
    else group.running++
    return { slot, group }
  }

  /** Starts no queued call; see `Semaphore.release`. */
  release({ slot, group }: CallSlot): void {
    if (slot.state === 'released') this.#beyondCapacity--
    else this.#shared.release(slot)
    if (group === undefined) return
    if (!group.queued.delete(slot)) group.running--
    if (this.#isBelowMin(group)) this.#belowMin.add(group)
  }

  grantQueued(): void {
    this.#shared.grantQueued()
    for (const group of this.#belowMin) {
      this.#belowMin.delete(group)
      while (this.#isBelowMin(group)) {
        const slot = group.queued.values().next().value as Slot
        this.#exceedCapacity(slot)
        slot.onGranted()
      }
    }
  }

  #isBelowMin({ running, queued }: GroupSlots): boolean {
    return running < this.#perGroupMin && queued.size > 0
  }

  #exceedCapacity(queued: Slot): void {
    this.#shared.release(queued)
    this.#beyondCapacity++
  }

  #slotsOf(id: GroupId | undefined): GroupSlots {
    let group = this.#groups.get(id)
    if (group === undefined) {
      group = { running: 0, queued: new Set() }
      this.#groups.set(id, group)
    }
    return group
  }
}
