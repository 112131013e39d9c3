import type { Connection } from '@libp2p/interface'
import { type NoiseFactory, warnOfSkippedPatch, withHandshakeHook } from './libp2p-patches.ts'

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
  return withHandshakeHook(factory, (underlying, connection) => {
    const internals = connection as Record<string, unknown>
    if (!('metrics' in internals)) return warnOfSkippedPatch('metrics')
    const count = new NonceCounter()
    counters.set(underlying, count)
    internals.metrics = {
      encryptedPackets: { increment: () => count.countSent() },
      decryptedPackets: { increment: () => count.countReceived() },
      decryptErrors: { increment: () => undefined }
    }
  })
}

/** Returns undefined if the internals of libp2p have changed. */
export function nonceCounterOf(connection: Connection): NonceCounter | undefined {
  const { maConn } = connection as unknown as { readonly maConn?: object }
  const counter = maConn === undefined ? undefined : counters.get(maConn)
  if (counter === undefined) warnOfSkippedPatch('maConn')
  return counter
}
