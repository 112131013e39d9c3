import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import type { SequenceNumber } from '../../../client/redis/call.ts'
import type { LinkTimes } from '../../../core/replication/time/link-times.ts'

/** Says which publications must be delivered before this one. */
export interface Position {
  /** Empty if the messages belong to no commit. */
  readonly sequence: readonly SequenceNumber[]
  /** Counts the publications of the sending node. */
  readonly serial: number
  /**
   * The node's last serial before the call began. Those in between belong to concurrent calls,
   * which may have committed later.
   */
  readonly afterSerial: number
  /** Whether another part of the same publication follows. */
  readonly hasMore: boolean
}

export interface Arrival extends Position {
  readonly from: NodeId
  readonly bytes: number
  deliver(): void
}

export type Counters = ReadonlyMap<GroupId, number>

export interface OrderDeps {
  readonly timers: Timers
  readonly links: Pick<LinkTimes, 'slowdown'>
  /** Reads the message counters of the partitions that are available. */
  readCounters(done: (counters: Counters) => void): void
}

/** Enough for a sender to get its reply from a new leader. Grows on long links. */
export const GAP_WAIT_MS = 3_000
export const HELD_BYTES_MAX = 32 * 1024 * 1024
const OVERHEAD_BYTES = 1_024

/**
 * Delivers the publications that reach this node in the order of their commits. One that arrives
 * early is held. Its predecessor may have been lost with its sender, so the wait is bounded; if the
 * predecessor arrives after that, it is delivered late rather than dropped.
 */
export class MessageOrder {
  readonly #deps: OrderDeps
  /** For each partition, the number up to which nothing is awaited. */
  readonly #passed = new Map<GroupId, number>()
  /** The held publications in their order of arrival, each with the timer of its wait. */
  readonly #held = new Map<Arrival, Cancel>()
  /** The same by sender, and by partition in the order of their numbers. No queue is empty. */
  readonly #queues = new Map<NodeId | GroupId, Arrival[]>()
  #heldBytes = 0
  #isStarted = false
  #isCatchingUp = false

  constructor(deps: OrderDeps) {
    this.#deps = deps
  }

  /** Call once the node can have subscribers. Until then, nothing is held. */
  start(): void {
    this.#isStarted = true
    this.#catchUp()
  }

  add(arrival: Arrival): void {
    const isLate = arrival.sequence.some(({ group, number }) => number <= this.#passedIn(group))
    if (isLate && this.#isStarted) this.#catchUp()
    if (this.#isStarted && !this.#isDue(arrival)) this.#hold(arrival)
    else {
      this.#deliver(arrival)
      this.#releaseDue()
    }
  }

  get #waitMs(): number {
    return GAP_WAIT_MS * this.#deps.links.slowdown
  }

  #passedIn(group: GroupId): number {
    return this.#passed.get(group) ?? 0
  }

  #pass(group: GroupId, number: number): void {
    if (number > this.#passedIn(group)) this.#passed.set(group, number)
  }

  #isDue(arrival: Arrival): boolean {
    const hasGap = arrival.sequence.some(({ group, number }) => number > this.#passedIn(group) + 1)
    return !hasGap && this.#heldBefore(arrival) === undefined
  }

  /** A held publication that must be delivered first. */
  #heldBefore(arrival: Arrival): Arrival | undefined {
    for (const { group, number } of arrival.sequence) {
      const first = this.#queues.get(group)?.[0]
      if (first && first !== arrival && numberIn(first, group) <= number) return first
    }
    const oldest = this.#queues.get(arrival.from)?.[0]
    return oldest && oldest.serial <= arrival.afterSerial ? oldest : undefined
  }

  #hold(arrival: Arrival): void {
    this.#queueOf(arrival.from).push(arrival)
    for (const { group, number } of arrival.sequence) {
      const queue = this.#queueOf(group)
      queue.splice(queue.findLastIndex((held) => numberIn(held, group) <= number) + 1, 0, arrival)
    }
    this.#held.set(
      arrival,
      this.#deps.timers.after(this.#waitMs, () => this.#endWait(arrival))
    )
    this.#heldBytes += arrival.bytes + OVERHEAD_BYTES
    while (this.#heldBytes > HELD_BYTES_MAX)
      this.#endWait(this.#held.keys().next().value as Arrival)
  }

  #queueOf(owner: NodeId | GroupId): Arrival[] {
    return this.#queues.getOrInsertComputed(owner, () => [])
  }

  /** Delivers a publication after those of its predecessors that have arrived. */
  #endWait(arrival: Arrival): void {
    while (this.#held.has(arrival)) {
      // The chain can be a cycle if a counter has started again.
      const chain = new Set([arrival])
      for (const held of chain) chain.add(this.#heldBefore(held) ?? held)
      this.#release([...chain].at(-1) as Arrival)
      this.#releaseDue()
    }
    this.#catchUp()
  }

  #releaseDue(): void {
    for (let before = 0; this.#held.size !== before;) {
      before = this.#held.size
      for (const queue of this.#queues.values())
        while (queue[0] !== undefined && this.#isDue(queue[0])) this.#release(queue[0])
    }
  }

  #release(arrival: Arrival): void {
    this.#held.get(arrival)?.()
    this.#held.delete(arrival)
    this.#heldBytes -= arrival.bytes + OVERHEAD_BYTES
    for (const owner of [arrival.from, ...arrival.sequence.map(({ group }) => group)]) {
      const queue = this.#queueOf(owner)
      queue.splice(queue.indexOf(arrival), 1)
      if (queue.length === 0) this.#queues.delete(owner)
    }
    this.#deliver(arrival)
  }

  #deliver({ sequence, hasMore, deliver }: Arrival): void {
    for (const { group, number } of sequence) this.#pass(group, hasMore ? number - 1 : number)
    deliver()
  }

  /**
   * Stops awaiting what has been committed until now, once that has had its time to arrive. After a
   * restart or an outage, the next message of each partition would otherwise wait.
   */
  #catchUp(): void {
    if (this.#isCatchingUp) return
    this.#isCatchingUp = true
    const passed = new Map(this.#passed)
    this.#deps.readCounters((counters) => {
      // A counter is lower if it has been deleted, or restored from a backup.
      for (const [group, number] of counters)
        if (number < (passed.get(group) ?? 0)) this.#passed.set(group, number)
      this.#deps.timers.after(this.#waitMs, () => {
        this.#isCatchingUp = false
        for (const [group, number] of counters) this.#pass(group, number)
        this.#releaseDue()
      })
    })
  }
}

const numberIn = ({ sequence }: Position, group: GroupId): number =>
  (sequence.find((one) => one.group === group) as SequenceNumber).number
