import type { Listener, Message } from './api.ts'
import type { Connection } from './broker.ts'

/** Knows which listeners of an emitter belong to persistent sessions. */
export class Subscribers {
  readonly #owners = new WeakMap<Listener, { connection: Connection; qos: number }>()

  add(connection: Connection, filters: readonly string[]): void {
    if (connection.clean) return
    for (const filter of filters) {
      const subscription = connection.subscriptions[filter]
      if (subscription) this.#owners.set(subscription.func, { connection, qos: subscription.qos })
    }
  }

  /** Returns a new array of the listeners to call for the message, in the order of the calls. */
  select(matching: readonly Listener[], message: Message): Listener[] {
    // aedes restores subscriptions before it sends CONNACK, which must be the first packet
    // [MQTT-3.2.0-1]. A skipped message with QoS 1 or 2 is sent from the queue afterwards.
    const ready = matching.filter((one) => this.#owners.get(one)?.connection.connackSent !== false)
    // Put QoS 0 subscriptions last. aedes sends a message through a client's first matching
    // subscription. At QoS 0, the message would stay queued and be sent again after a reconnect.
    const rankOf = (listener: Listener): number => Number(this.#owners.get(listener)?.qos === 0)
    return message.qos ? ready.sort((a, b) => rankOf(a) - rankOf(b)) : ready
  }
}
