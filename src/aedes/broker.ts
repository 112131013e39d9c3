import type { Client, Packet } from './api.ts'

// This file lists everything that the layer uses of aedes beyond the persistence interface. The
// properties are optional, because test suites and tools pass plain objects.

export interface Broker {
  readonly id: string
  /** The `brokerCounter` of the latest packet. */
  counter: number
  readonly mq?: unknown
  readonly closed?: boolean
  readonly opts?: { readonly id?: string }
  readonly clients?: Readonly<Record<string, Connection>>
  emit?(event: 'error', error: unknown): void
}

/** The object that aedes creates for each connection of a client. */
export interface Connection extends Client {
  readonly clean: boolean
  /** True until the messages that were queued before the connection have been sent. */
  readonly connecting: boolean
  readonly closed: boolean
  readonly will: Packet | null | undefined
  readonly conn: { once(event: 'close', listener: () => void): void }
  readonly _authorized: boolean
  /** The next packet identifier. */
  _nextId: number
  once(event: 'connected', listener: () => void): void
  emit(event: 'error', error: unknown): void
  close(): void
}

export function connectionOf(client: Client): Connection | undefined {
  return 'conn' in client ? (client as Connection) : undefined
}

/**
 * Makes aedes skip a packet after it has called `outgoingUpdate`. Reports the packet as written and
 * never settles: resolving would send the packet, and rejecting would disconnect the client.
 */
export function skipDelivery(packet: Packet & { writeCallback?(): void }): Promise<never> {
  if (packet.writeCallback === undefined) return Promise.reject(new Error('no such packet'))
  packet.writeCallback()
  return abandon()
}

/**
 * Returns a promise that never settles, so that aedes does not continue. Nothing leaks: the promise
 * and its callbacks are garbage-collected.
 */
export function abandon(): Promise<never> {
  return new Promise(() => {})
}
