import type { Connection, MultiaddrConnection } from '@libp2p/interface'
import type { Cancel, Clock } from '../../platform/clock.ts'
import { HANDSHAKE_GAP_MS } from '../transport.ts'
import { observeInput, tcpConnectionOf } from './libp2p-internals.ts'

interface Handshake {
  readonly openedAt: number
  progressAt: number
  readonly stopObserving: Cancel
}

/** Follows each TCP connection until it carries a link or closes. */
export class Handshakes {
  readonly #clock: Clock
  readonly #open = new Map<MultiaddrConnection, Handshake>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  onOpened(connection: MultiaddrConnection): void {
    const openedAt = this.#clock.monotonic()
    const stopObserving = observeInput(connection, () => {
      handshake.progressAt = this.#clock.monotonic()
    })
    const handshake = { openedAt, progressAt: openedAt, stopObserving }
    this.#open.set(connection, handshake)
    connection.addEventListener('close', () => this.#open.delete(connection))
  }

  onLinked(connection: Connection): void {
    const tcp = tcpConnectionOf(connection)
    this.#open.get(tcp)?.stopObserving()
    this.#open.delete(tcp)
  }

  /** See `Transport.hasHandshakeOlderThan`. */
  hasOlderThan(ms: number): boolean {
    const now = this.#clock.monotonic()
    for (const { openedAt, progressAt } of this.#open.values()) {
      if (now - openedAt <= ms) break
      if (now - progressAt < HANDSHAKE_GAP_MS) return true
    }
    return false
  }
}
