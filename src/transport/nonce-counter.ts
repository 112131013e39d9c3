import type { Connection } from '@libp2p/interface'
import type { NoiseFactory } from './libp2p-patches.ts'

/** noise numbers the records of each direction with 32 bits, and fails after the last. */
export const RECORDS_MAX = 2 ** 32

/** How many records went over one connection. */
export class RecordCount {
  #sent = 0
  #received = 0
  #limit = Number.POSITIVE_INFINITY
  #over: () => void = () => {}

  /** Of the direction that had more. */
  get most(): number {
    return Math.max(this.#sent, this.#received)
  }

  /** Changes with each record. */
  get all(): number {
    return this.#sent + this.#received
  }

  /** Calls `over` once, soon after `most` has reached `limit`; replaces what was asked before. */
  whenOver(limit: number, over: () => void): void {
    this.#limit = limit
    this.#over = over
    this.#check(this.most)
  }

  sent(): void {
    this.#check(++this.#sent)
  }

  received(): void {
    this.#check(++this.#received)
  }

  #check(count: number): void {
    if (count < this.#limit) return
    this.#limit = Number.POSITIVE_INFINITY
    // noise is in the middle of a record.
    queueMicrotask(this.#over)
  }
}

/** By the connection below noise. */
const counts = new WeakMap<object, RecordCount>()

/** noise that counts records by the counters it has for metrics. */
export function countedNoise(factory: NoiseFactory): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    const inbound = encrypter.secureInbound.bind(encrypter)
    const outbound = encrypter.secureOutbound.bind(encrypter)
    encrypter.secureInbound = async (below, options) =>
      counted(below, await inbound(below, options))
    encrypter.secureOutbound = async (below, options) =>
      counted(below, await outbound(below, options))
    return encrypter
  }
}

function counted<T extends { readonly connection: object }>(below: object, secured: T): T {
  const inside = secured.connection as Record<string, unknown>
  if (!('metrics' in inside)) return secured
  const count = new RecordCount()
  counts.set(below, count)
  inside.metrics = {
    encryptedPackets: { increment: () => count.sent() },
    decryptedPackets: { increment: () => count.received() },
    decryptErrors: { increment: () => undefined }
  }
  return secured
}

/** Undefined where the library no longer looks as expected; a test asserts that it does. */
export function recordsOf(connection: Connection): RecordCount | undefined {
  const { maConn } = connection as unknown as { readonly maConn?: object }
  return maConn === undefined ? undefined : counts.get(maConn)
}
