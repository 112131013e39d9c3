import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { Endpoint } from './endpoints.ts'

/** `SENTINEL MASTERS` lists these names. The other subcommands accept any name. */
export const MASTER_NAMES = ['keymesh', 'mymaster']
const NAMES_MAX = 64
const POLL_MS = 1_000
/**
 * The delay before a new master is announced, so that a brief pause of the old one does not make
 * clients reconnect.
 */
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
 * Announces a new master to this node's Sentinel clients. Some libraries switch only on this event.
 * The others need it when the old master hangs, because their connection then stays open.
 */
export class SentinelEvents {
  readonly #deps: SentinelEventsDeps
  /**
   * The master names that clients use. Each event is sent once per name, because a client ignores
   * other names.
   */
  readonly #names = new Set(MASTER_NAMES)
  #subscriptions = 0
  #stopPolling: Cancel | undefined

  constructor(deps: SentinelEventsDeps) {
    this.#deps = deps
  }

  addName(name: ByteString): void {
    if (name !== '' && this.#names.size < NAMES_MAX) this.#names.add(name)
  }

  /**
   * Registers a subscription to Sentinel events. The master is polled only while there is at least
   * one.
   */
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
    // Once polling is stopped, `pause` never resolves, so the loop below is abandoned and
    // garbage-collected.
    const pause = (ms: number) =>
      new Promise<void>((resolve) => {
        if (!isStopped) cancelTimer = timers.after(ms, resolve)
      })
    const masterAddress = async () => (await findMaster())?.slice(0, 2).join(' ') ?? ''
    for (let master = await masterAddress(); !isStopped; await pause(POLL_MS)) {
      if ((await masterAddress()) === master) continue
      await pause(CONFIRM_MS)
      // Announce nothing without a quorum: an isolated node would name itself as the master.
      if (!(await hasQuorum())) continue
      const previous = master
      master = await masterAddress()
      if (master !== previous) this.#announce(previous, master)
    }
  }

  #announce(from: string, to: string): void {
    for (const name of this.#names) {
      // node-redis reacts only to `+sdown`, so send both events.
      this.#deps.publish('+sdown', `master ${name} ${from}`)
      this.#deps.publish('+switch-master', `${name} ${from} ${to}`)
    }
  }
}
