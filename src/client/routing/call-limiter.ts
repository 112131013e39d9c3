import { Semaphore, type Slot } from '../../base/platform/semaphore.ts'
import type { GroupId } from '../../base/protocol/ids.ts'

interface GroupSlots {
  /** The granted slots and the queued ones. */
  count: number
  readonly queued: Set<Slot>
}

export interface CallSlot {
  readonly slot: Slot
  readonly group: GroupSlots | undefined
}

/**
 * Limits the calls that run at a time. Each group may run `perGroupMin` calls even at the limit, so
 * that the calls for stalled groups cannot stop all others.
 */
export class CallLimiter {
  readonly #all: Semaphore
  readonly #perGroupMin: number
  readonly #groups = new Map<GroupId, GroupSlots>()
  /** The groups with queued calls that have released a slot since the last `grantQueued`. */
  readonly #released = new Set<GroupSlots>()

  constructor(capacity: number, perGroupMin = 0) {
    this.#all = new Semaphore(capacity)
    this.#perGroupMin = perGroupMin
  }

  get holders(): number {
    return this.#all.holders
  }

  get waiting(): number {
    return this.#all.waiting
  }

  /** `onGranted` is called only for a queued slot. */
  acquire(id: GroupId | undefined, onGranted: () => void): CallSlot {
    const group = id === undefined || this.#perGroupMin === 0 ? undefined : this.#slotsOf(id)
    const slot = this.#all.acquire(() => {
      group?.queued.delete(slot)
      onGranted()
    }) as Slot
    if (group === undefined) return { slot, group }
    if (slot.state === 'queued') {
      if (group.count < this.#perGroupMin) this.#all.grantNow(slot)
      else group.queued.add(slot)
    }
    group.count++
    return { slot, group }
  }

  /** Starts no queued call; see `Semaphore.release`. */
  release({ slot, group }: CallSlot): void {
    this.#all.release(slot)
    if (group === undefined) return
    group.count--
    group.queued.delete(slot)
    if (group.queued.size > 0) this.#released.add(group)
  }

  grantQueued(): void {
    for (const group of this.#released) {
      this.#released.delete(group)
      while (group.queued.size > 0 && group.count - group.queued.size < this.#perGroupMin) {
        const slot = group.queued.values().next().value as Slot
        this.#all.grantNow(slot)
        slot.onGranted()
      }
    }
    this.#all.grantQueued()
  }

  #slotsOf(id: GroupId): GroupSlots {
    if (!this.#groups.has(id)) this.#groups.set(id, { count: 0, queued: new Set() })
    return this.#groups.get(id) as GroupSlots
  }
}
