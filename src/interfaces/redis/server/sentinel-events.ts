import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import { type Endpoint, leaderFirst } from './endpoints.ts'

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

const addressOf = ([host, port]: Endpoint): string => `${host} ${port}`

interface SentinelEventsDeps {
  readonly timers: Timers
  /** The reachable nodes, beginning with the longest-running. */
  findEndpoints(): Promise<readonly Endpoint[]>
  /** Whether this node can make a strong read. */
  hasQuorum(): Promise<boolean>
  publish(channel: ByteString, message: ByteString): void
}

/**
 * Announces a new master to this node's Sentinel clients. Some libraries switch only on this event.
 * The others need it when the old master hangs, because their connection then stays open.
 *
 * A change of leader alone is not announced. The old one still serves its clients, and a client
 * that reconnects may send a command twice.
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
    const { timers, hasQuorum } = this.#deps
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
    for (const masters = new Set<string>(); !isStopped; await pause(POLL_MS)) {
      if ((await this.#survey(masters)).lost.length === 0) continue
      await pause(CONFIRM_MS)
      // Announce nothing without a quorum: an isolated node would name itself as the master.
      if (!(await hasQuorum())) continue
      const { master, lost } = await this.#survey(masters)
      for (const previous of lost) {
        masters.delete(previous)
        this.#announce(previous, master)
      }
    }
  }

  /** Adds the nodes that clients may be sent to now, and finds the earlier ones that are lost. */
  async #survey(masters: Set<string>): Promise<{ master: string; lost: readonly string[] }> {
    const endpoints = await this.#deps.findEndpoints()
    const reachable = endpoints.map(addressOf)
    const [master = ''] = leaderFirst(endpoints).map(addressOf)
    // The longest-running node is named during an election, which a poll can miss.
    masters.add(master).add(reachable[0] ?? master)
    return { master, lost: [...masters].filter((address) => !reachable.includes(address)) }
  }

  #announce(from: string, to: string): void {
    for (const name of this.#names) {
      // node-redis reacts only to `+sdown`, so send both events.
      this.#deps.publish('+sdown', `master ${name} ${from}`)
      this.#deps.publish('+switch-master', `${name} ${from} ${to}`)
    }
  }
}
