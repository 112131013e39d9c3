import type { Cancel, Timers } from '../../platform/clock.ts'
import type { ByteString } from '../engine/reply.ts'
import type { Endpoint } from './endpoints.ts'

/** `SENTINEL MASTERS` lists these names. The other subcommands accept any name. */
export const MASTER_NAMES = ['keymesh', 'mymaster']
const NAMES_MAX = 64
const POLL_MS = 1_000
/** A shorter pause of the master does not make clients break their connections. */
const CONFIRM_MS = 2_000

/** The channels and patterns to which clients subscribe on a sentinel. They need no permission. */
const SENTINEL_CHANNEL =
  /^(\+?switch-master|([-+]|\[-\+\])[so]down|\+(slave|sentinel|(slave|replica)-reconf-done))$/

export const isSentinelChannel = (name: ByteString): boolean => SENTINEL_CHANNEL.test(name)

interface SentinelEventsDeps {
  readonly timers: Timers
  findMaster(): Promise<Endpoint | undefined>
  /** Whether this node can make a strong read. */
  hasQuorum(): Promise<boolean>
  publish(channel: ByteString, message: ByteString): void
}

/**
 * Tells the Sentinel clients of this node about a new master. Some libraries move only then, and
 * the others would not notice a master that hangs, because their connection to it stays open.
 */
export class SentinelEvents {
  readonly #deps: SentinelEventsDeps
  /** Clients ignore the events for other names than their own, so each name gets an event. */
  readonly #names = new Set(MASTER_NAMES)
  #subscriptions = 0
  #stopPolling: Cancel | undefined

  constructor(deps: SentinelEventsDeps) {
    this.#deps = deps
  }

  addName(name: ByteString): void {
    if (name !== '' && this.#names.size < NAMES_MAX) this.#names.add(name)
  }

  /** Counts a subscription. The nodes are polled only while there is one. */
  subscribe(): Cancel {
    if (this.#subscriptions++ === 0) void this.#poll()
    return () => {
      if (--this.#subscriptions === 0) this.#stopPolling?.()
    }
  }

  async #poll(): Promise<void> {
    const { timers, findMaster, hasQuorum } = this.#deps
    let isStopped = false
    let cancelTimer: Cancel | undefined
    this.#stopPolling = () => {
      isStopped = true
      cancelTimer?.()
    }
    // After a stop, a pause never ends, and the loop is garbage-collected.
    const pause = (ms: number) =>
      new Promise<void>((resolve) => {
        if (!isStopped) cancelTimer = timers.after(ms, resolve)
      })
    const masterAddress = async () => (await findMaster())?.slice(0, 2).join(' ') ?? ''
    for (let master = await masterAddress(); !isStopped; await pause(POLL_MS)) {
      if ((await masterAddress()) === master) continue
      await pause(CONFIRM_MS)
      // A node that is cut off finds only itself, and must not attract the clients.
      if (!(await hasQuorum())) continue
      const previous = master
      master = await masterAddress()
      if (master !== previous) this.#announce(previous, master)
    }
  }

  #announce(from: string, to: string): void {
    for (const name of this.#names) {
      // node-redis reacts only to the first of these events.
      this.#deps.publish('+sdown', `master ${name} ${from}`)
      this.#deps.publish('+switch-master', `${name} ${from} ${to}`)
    }
  }
}
