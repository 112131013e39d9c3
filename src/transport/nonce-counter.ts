import type { Connection } from '@libp2p/interface'
import type { NoiseFactory } from './libp2p-patches.ts'

/** noise numbers the records of each direction with 32 bits, and fails after the last. */
export const RECORDS_MAX = 2 ** 32

/** How many records went over one connection. */
export class NonceCounter {
  #sent = 0
  #received = 0
  #limit = Number.POSITIVE_INFINITY
  #onLimit: () => void = () => {}

  /** Of the direction that had more. */
  get highest(): number {
    return Math.max(this.#sent, this.#received)
  }

  /** Changes with each record. */
  get total(): number {
    return this.#sent + this.#received
  }

  /** Calls `over` once, soon after `most` has reached `limit`; replaces what was asked before. */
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
    // noise is in the middle of a record.
    queueMicrotask(this.#onLimit)
  }
}

/** By the connection below noise. */
const counters = new WeakMap<object, NonceCounter>()

/** noise that counts records by the counters it has for metrics. */
export function countedNoise(factory: NoiseFactory): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    const inbound = encrypter.secureInbound.bind(encrypter)
    const outbound = encrypter.secureOutbound.bind(encrypter)
    encrypter.secureInbound = async (underlying, options) =>
      attachCounter(underlying, await inbound(underlying, options))
    encrypter.secureOutbound = async (underlying, options) =>
      attachCounter(underlying, await outbound(underlying, options))
    return encrypter
  }
}

function attachCounter<T extends { readonly connection: object }>(
  underlying: object,
  secured: T
): T {
  const internals = secured.connection as Record<string, unknown>
  if (!('metrics' in internals)) return secured
  const count = new NonceCounter()
  counters.set(underlying, count)
  internals.metrics = {
    encryptedPackets: { increment: () => count.countSent() },
    decryptedPackets: { increment: () => count.countReceived() },
    decryptErrors: { increment: () => undefined }
  }
  return secured
}

/** Undefined where the library no longer looks as expected; a test asserts that it does. */
export function nonceCounterOf(connection: Connection): NonceCounter | undefined {
  const { maConn } = connection as unknown as { readonly maConn?: object }
  return maConn === undefined ? undefined : counters.get(maConn)
}
