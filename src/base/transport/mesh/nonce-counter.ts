import type { Connection } from '@libp2p/interface'
import { assert } from '../../platform/assert.ts'
import { type NoiseFactory, tcpConnectionOf, withHandshakeHook } from './libp2p-internals.ts'

/** The Noise library has a 32-bit nonce per direction, and fails when it runs out. */
export const RECORDS_MAX = 2 ** 32

/** Counts the Noise records of one connection; each record uses one nonce. */
export class NonceCounter {
  #sent = 0
  #received = 0
  #limit = Number.POSITIVE_INFINITY
  #onLimit: () => void = () => {}

  get highest(): number {
    return Math.max(this.#sent, this.#received)
  }

  get total(): number {
    return this.#sent + this.#received
  }

  /** Calls `onLimit` once, soon after `highest` reaches `limit`. Replaces the previous limit. */
  setLimit(limit: number, onLimit: () => void): void {
    this.#limit = limit
    this.#onLimit = onLimit
    this.#check(this.highest)
  }

  countSent(): void {
    this.#check(++this.#sent)
  }

  countReceived(): void {
    this.#check(++this.#received)
  }

  #check(count: number): void {
    if (count < this.#limit) return
    this.#limit = Number.POSITIVE_INFINITY
    // Deferred, because Noise is in the middle of processing a record.
    queueMicrotask(this.#onLimit)
  }
}

/** Keyed by the TCP connection underneath Noise. */
const counters = new WeakMap<object, NonceCounter>()

/** Wraps Noise to count the encrypted messages of each connection, using Noise's metrics hooks. */
export function countedNoise(factory: NoiseFactory): NoiseFactory {
  return withHandshakeHook(factory, (tcp, encrypted) => {
    const count = new NonceCounter()
    counters.set(tcp, count)
    encrypted.metrics = {
      encryptedPackets: { increment: () => count.countSent() },
      decryptedPackets: { increment: () => count.countReceived() },
      decryptErrors: { increment: () => undefined }
    }
  })
}

export function nonceCounterOf(connection: Connection): NonceCounter {
  const counter = counters.get(tcpConnectionOf(connection))
  assert(counter !== undefined, 'the records of every connection are counted')
  return counter
}
