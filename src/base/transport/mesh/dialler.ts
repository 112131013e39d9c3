import type { Connection } from '@libp2p/interface'
import type { Timers } from '../../platform/clock.ts'
import type { Host } from './libp2p-host.ts'

export interface DialBounds {
  /** The time limit for the TCP connection. A new attempt is quicker than the kernel's retries. */
  readonly dialTimeoutMs: number
  /** The time limit from the TCP connection until Noise and yamux are set up. */
  readonly upgradeTimeoutMs: number
}

/** Limits double after each timeout, up to this factor. */
const FACTOR_MAX = 4

/** Opens connections within time limits, which grow while an address times out. */
export class Dialler {
  readonly #host: Pick<Host, 'connect'>
  readonly #timers: Timers
  readonly #bounds: DialBounds
  readonly #isClient: boolean
  readonly #factors = new Map<string, number>()

  /** A node's limit for the TCP connection is fixed, so that it soon finds a peer that returns. */
  constructor(host: Pick<Host, 'connect'>, timers: Timers, bounds: DialBounds, isClient: boolean) {
    this.#host = host
    this.#timers = timers
    this.#bounds = bounds
    this.#isClient = isClient
  }

  /** Rejects with a libp2p error, which `dialFailureOf` classifies. */
  async connect(address: string): Promise<Connection> {
    const factor = this.#factors.get(address) ?? 1
    const controller = new AbortController()
    const abort = (): void => controller.abort(new DOMException('timed out', 'TimeoutError'))
    const dialMs = (this.#isClient ? factor : 1) * this.#bounds.dialTimeoutMs
    let stopTimer = this.#timers.after(dialMs, abort)
    const onConnected = (): void => {
      stopTimer()
      stopTimer = this.#timers.after(factor * this.#bounds.upgradeTimeoutMs, abort)
    }
    try {
      return await this.#host.connect(address, controller.signal, onConnected)
    } finally {
      stopTimer()
      if (!controller.signal.aborted) this.#factors.delete(address)
      else this.#factors.set(address, Math.min(FACTOR_MAX, 2 * factor))
    }
  }
}
