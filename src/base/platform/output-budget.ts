import type { Cancel, Clock, Timers } from './clock.ts'

/** Every connection may hold this much, so that small replies never wait for the budget. */
export const GUARANTEED_BYTES = 16 * 1024
/**
 * While the budget is exhausted, a connection that takes no bytes for this long is closed. The
 * kernel accepts data in steps of up to 2 MiB, so a shorter time would close slow readers too.
 */
export const STALL_MS_MAX = 10_000

const OUTPUT_KINDS = ['libp2p', 'http', 'redis', 's3'] as const
export type OutputKind = (typeof OUTPUT_KINDS)[number]

export interface OutputConnection {
  readonly kind: OutputKind
  /** The most that the connection may hold, except in a single reservation. */
  readonly bytesMax?: number
  /** A count that changes when the peer takes bytes. Undefined if no bytes wait for the peer. */
  progress(): number | undefined
  close(): void
}

export interface Reservation {
  readonly bytes: number
  /** May be called more than once. */
  release(): void
}

interface Waiter {
  readonly bytes: number
  readonly onGranted: (reservation: Reservation) => void
}

/** The state of one connection. Only OutputBudget changes it. */
export interface OutputAccount {
  readonly connection: OutputConnection
  /** The reserved and the buffered bytes. */
  heldBytes: number
  bufferedBytes: number
  readonly waiters: Set<Waiter>
  progress: number | undefined
  progressAt: number
}

interface Overdraft {
  readonly account: OutputAccount
  readonly bytes: number
  isReleased: boolean
}

/**
 * Limits the bytes that a node holds for the readers on all its connections.
 *
 * A reservation is granted if the connection then holds no more than remains free: the dynamic
 * threshold of Choudhury and Hahne. So the connections that hold the most stop first, and large
 * replies always leave space for smaller ones. One reservation at a time may overdraw the budget.
 * It goes to the longest waiter, so that a reply of any size is sent eventually.
 */
export class OutputBudget {
  readonly bytesMax: number
  /** Reservations that had to wait. */
  waits = 0
  readonly closed = countPerKind(OUTPUT_KINDS)
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #timers: Pick<Timers, 'soon'>
  readonly #holders = new Set<OutputAccount>()
  /** The accounts with waiters, in the order in which they are served. */
  readonly #waiting = new Set<OutputAccount>()
  /** The number of reservations for each piece of data that several connections send. */
  readonly #shares = new Map<unknown, number>()
  #usedBytes = 0
  #overdraft: Overdraft | undefined
  #isScheduled = false

  constructor(bytesMax: number, clock: Pick<Clock, 'monotonic'>, timers: Pick<Timers, 'soon'>) {
    this.bytesMax = bytesMax
    this.#clock = clock
    this.#timers = timers
  }

  get usedBytes(): number {
    return this.#usedBytes
  }

  get waitingConnections(): number {
    return this.#waiting.size
  }

  /** An account needs no closing: it is forgotten once it holds nothing and waits for nothing. */
  open(connection: OutputConnection): OutputAccount {
    return {
      connection,
      heldBytes: 0,
      bufferedBytes: 0,
      waiters: new Set(),
      progress: undefined,
      progressAt: 0
    }
  }

  /** Whether the connection may hold `bytes` more. Only small amounts overtake its waiters. */
  allows(account: OutputAccount, bytes: number): boolean {
    if (bytes <= GUARANTEED_BYTES) return this.#fits(account, bytes)
    return account.waiters.size === 0 && !isFull(account, bytes) && this.#fits(account, bytes)
  }

  /** Returns undefined unless the budget `allows` the bytes, or they are already counted. */
  tryReserve(account: OutputAccount, bytes: number, shared?: object): Reservation | undefined {
    const isAllowed = this.#shares.has(shared) || this.allows(account, bytes)
    return isAllowed ? this.reserve(account, bytes, shared) : undefined
  }

  /**
   * Counts bytes that exist and must be sent, even beyond the budget. Reservations with the same
   * `shared` object must have the same size, and count only once for the node.
   */
  reserve(account: OutputAccount, bytes: number, shared?: object): Reservation {
    this.#add(account, bytes, this.#share(shared, 1) === 1 ? bytes : 0)
    let isReleased = false
    const release = (): void => {
      if (isReleased) return
      isReleased = true
      this.#add(account, -bytes, this.#share(shared, -1) === 0 ? -bytes : 0)
    }
    return { bytes, release }
  }

  /** Reserves the bytes as soon as they fit, but never synchronously. */
  wait(account: OutputAccount, bytes: number, onGranted: Waiter['onGranted']): Cancel {
    const waiter = { bytes, onGranted }
    this.waits++
    account.waiters.add(waiter)
    this.#waiting.add(account)
    this.#schedule()
    return () => {
      if (!account.waiters.delete(waiter)) return
      if (account.waiters.size === 0) this.#waiting.delete(account)
      else this.#schedule()
    }
  }

  /** Reports the bytes that the connection holds without a reservation. */
  setBuffered(account: OutputAccount, bytes: number): void {
    const added = bytes - account.bufferedBytes
    if (added === 0) return
    account.bufferedBytes = bytes
    this.#add(account, added, added)
  }

  /** Closes stalled connections if others need their bytes. Call it a few times a second. */
  tick(now: number): void {
    if (this.#holders.size + this.#waiting.size === 0) return
    const stalled: OutputAccount[] = []
    for (const account of this.#holders) {
      const progress = account.connection.progress()
      if (progress === undefined || progress !== account.progress) account.progressAt = now
      account.progress = progress
      const isStalled = now - account.progressAt >= STALL_MS_MAX
      if (isStalled && account.heldBytes > GUARANTEED_BYTES) stalled.push(account)
    }
    this.#grant()
    if (stalled.length > 0) this.#closeLargest(stalled)
  }

  #closeLargest(stalled: OutputAccount[]): void {
    let missingBytes = Math.max(0, this.#usedBytes - this.bytesMax)
    for (const account of this.#waiting) {
      const [first] = account.waiters
      if (first !== undefined && !isFull(account, first.bytes)) missingBytes += first.bytes
    }
    for (const account of stalled.sort((a, b) => b.heldBytes - a.heldBytes)) {
      if (missingBytes <= 0) return
      missingBytes -= account.heldBytes
      account.progressAt = this.#clock.monotonic()
      this.closed[account.connection.kind]++
      account.connection.close()
    }
  }

  #fits(account: OutputAccount, bytes: number): boolean {
    const heldBytes = account.heldBytes + bytes
    if (heldBytes <= GUARANTEED_BYTES) return true
    const overdraft = this.#overdraft
    if (overdraft?.account === account) return false
    const overdrawnBytes = Math.min(overdraft?.bytes ?? 0, overdraft?.account.heldBytes ?? 0)
    return heldBytes <= this.bytesMax - (this.#usedBytes - overdrawnBytes) - bytes
  }

  /** Returns the number of reservations that now share the data. */
  #share(shared: object | undefined, change: 1 | -1): number {
    if (shared === undefined) return Math.max(0, change)
    const count = (this.#shares.get(shared) ?? 0) + change
    if (count === 0) this.#shares.delete(shared)
    else this.#shares.set(shared, count)
    return count
  }

  #add(account: OutputAccount, heldBytes: number, usedBytes: number): void {
    if (account.heldBytes === 0) {
      account.progressAt = this.#clock.monotonic()
      this.#holders.add(account)
    }
    account.heldBytes += heldBytes
    this.#usedBytes += usedBytes
    if (account.heldBytes === 0) this.#holders.delete(account)
    if (heldBytes < 0) this.#schedule()
  }

  #schedule(): void {
    if (this.#isScheduled || (this.#waiting.size === 0 && this.#overdraft === undefined)) return
    this.#isScheduled = true
    this.#timers.soon(() => {
      this.#isScheduled = false
      this.#grant()
    })
  }

  /** Serves the accounts in turn, one reservation each, until none fits. */
  #grant(): void {
    const overdraft = this.#overdraft
    if (overdraft?.isReleased && overdraft.account.connection.progress() === undefined)
      this.#overdraft = undefined
    // An account that is served moves to the end of the set, where this loop reaches it again.
    for (const account of this.#waiting) {
      const [waiter] = account.waiters
      const reservation = waiter && this.#reserveFor(account, waiter.bytes)
      if (waiter === undefined || reservation === undefined) continue
      account.waiters.delete(waiter)
      this.#waiting.delete(account)
      if (account.waiters.size > 0) this.#waiting.add(account)
      waiter.onGranted(reservation)
    }
  }

  #reserveFor(account: OutputAccount, bytes: number): Reservation | undefined {
    if (isFull(account, bytes)) return undefined
    if (this.#fits(account, bytes)) return this.reserve(account, bytes)
    if (this.#overdraft !== undefined || account.connection.progress() !== undefined)
      return undefined
    const overdraft = { account, bytes, isReleased: false }
    this.#overdraft = overdraft
    const reservation = this.reserve(account, bytes)
    const release = (): void => {
      overdraft.isReleased = true
      reservation.release()
    }
    return { bytes, release }
  }
}

/** Whether the connection's own limit forbids the reservation, whatever the others hold. */
function isFull({ connection, heldBytes }: OutputAccount, bytes: number): boolean {
  const { bytesMax = Number.POSITIVE_INFINITY } = connection
  return heldBytes > GUARANTEED_BYTES && heldBytes + bytes > bytesMax
}

export function countPerKind<Kind extends string>(kinds: readonly Kind[]): Record<Kind, number> {
  return Object.fromEntries(kinds.map((kind) => [kind, 0])) as Record<Kind, number>
}
