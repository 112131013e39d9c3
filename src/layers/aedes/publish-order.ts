import type { Packet } from './api.ts'
import type { Broker } from './broker.ts'

/**
 * Restores the order in which a broker numbered its packets. aedes discards a packet as a duplicate
 * if the subscriber has already received a higher number from the same broker. A QoS 0 packet would
 * overtake one that is still being stored, and so make aedes discard it.
 */
export class PublishOrder {
  readonly #broker: Broker
  readonly #onProgress: () => void
  /** The packet number of each persistence call in progress. */
  readonly #storing = new Set<{ readonly counter: number }>()
  /** The lowest packet number removed from `#storing` since the last `takeLimit`. */
  #lowestStored = Number.POSITIVE_INFINITY

  constructor(broker: Broker, onProgress: () => void) {
    this.#broker = broker
    this.#onProgress = onProgress
  }

  get isIdle(): boolean {
    return this.#storing.size === 0
  }

  /**
   * Returns the number that this broker gave the packet, or else the broker's latest number. aedes
   * publishes the will of a dead broker's client with the dead broker's id but this broker's
   * counter. This method changes that `brokerId`, so that the will does not look like a duplicate.
   */
  numberOf(packet: Packet): number {
    const { id, counter } = this.#broker
    const { brokerId = id, brokerCounter = counter } = packet
    if (brokerId !== id && !brokerId.endsWith(`@${id}`)) packet.brokerId = `${brokerId}@${id}`
    return Math.min(brokerCounter, counter)
  }

  /**
   * Holds back the packets after `packet` while `step` runs. If `packet` is undefined, assumes the
   * oldest packet that has just finished a step, or else the latest packet.
   */
  async during<T>(packet: Packet | undefined, step: () => Promise<T>): Promise<T> {
    const counter = packet
      ? this.numberOf(packet)
      : Math.min(this.#broker.counter, this.#lowestStored)
    const hold = { counter }
    this.#storing.add(hold)
    try {
      return await step()
    } finally {
      this.#storing.delete(hold)
      if (packet) this.#lowestStored = Math.min(this.#lowestStored, counter)
      this.#onProgress()
    }
  }

  /**
   * Returns a packet number; all lower packets have been emitted or have failed. Do not call it
   * from a microtask, where aedes may be moving a packet between two steps.
   */
  takeLimit(): number {
    this.#lowestStored = Number.POSITIVE_INFINITY
    let limit = Number.POSITIVE_INFINITY
    for (const { counter } of this.#storing) limit = Math.min(limit, counter)
    return limit
  }
}
