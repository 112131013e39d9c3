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
  /** The packets that are in a call of the persistence. */
  readonly #storing = new Set<{ readonly counter: number }>()
  /** The lowest number of the packets that have left such a call since the last `takeLimit`. */
  #lowestStored = Number.POSITIVE_INFINITY

  constructor(broker: Broker, onProgress: () => void) {
    this.#broker = broker
    this.#onProgress = onProgress
  }

  get isIdle(): boolean {
    return this.#storing.size === 0
  }

  /**
   * Returns the number that this broker gave the packet, or else its latest number.
   *
   * When aedes publishes the will of a dead broker's client, it combines the dead broker's id with
   * a number of its own. Such a packet gets a distinct id here, so that it is not a duplicate.
   */
  numberOf(packet: Packet): number {
    const { id, counter } = this.#broker
    const { brokerId = id, brokerCounter = counter } = packet
    if (brokerId !== id && !brokerId.endsWith(`@${id}`)) packet.brokerId = `${brokerId}@${id}`
    return Math.min(brokerCounter, counter)
  }

  /**
   * Holds back later packets while `step` runs. Without `packet`, the step belongs to the latest
   * packet or to one that has just finished another step.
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
   * Returns the number below which all packets have been emitted or have failed. Call it directly
   * from the event loop: aedes passes a packet from one step to the next in microtasks.
   */
  takeLimit(): number {
    this.#lowestStored = Number.POSITIVE_INFINITY
    let limit = Number.POSITIVE_INFINITY
    for (const { counter } of this.#storing) limit = Math.min(limit, counter)
    return limit
  }
}
