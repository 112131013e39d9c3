import type { Random } from '../../../base/platform/random.ts'
import { BOOTS_SINCE } from '../../../base/protocol/handshake.ts'
import type { SimulatedCluster } from '../cluster.ts'
import type { DiskImage } from '../disk.ts'
import { identityOf, logEnd } from '../disk-state.ts'
import type { SimulatedNode } from '../node.ts'
import type { Process } from '../simulator.ts'
import type { StoreImage } from '../state-store.ts'
import { Violation } from '../violation.ts'
import { between, pick } from './fault.ts'

const POLL_MS = 20
/** Members are checked for this long after the restore, which covers the node's downtime. */
const CHECKED_MS = 10_000
/** A member syncs what a status has told it within this time, unless its disk is slow. */
const SYNCED_MS = 700

/**
 * A copy of a node's data directory. A member that has seen the node since the copy was made is a
 * witness, whatever it has stored, and must never accept the node on that copy.
 */
export class OldImage {
  readonly #cluster: SimulatedCluster
  readonly #node: SimulatedNode
  readonly #random: Random
  readonly #process: Process
  readonly #name: string
  #disk: DiskImage
  #store: StoreImage
  #position: ReturnType<typeof positionOf>
  /** By name, because a replaced node is another member. */
  readonly #witnesses = new Set<string>()
  /** Since when each process has known of a later log position, with a disk that works. */
  readonly #reportedAt = new Map<Process, number>()
  /** The boot nonces of the processes that have run on the copy. */
  readonly #nonces = new Set<number>()
  #isRestored = false
  #pollsUntil = Number.POSITIVE_INFINITY

  /** Copies a stopped node, or the log and the store of a running one at different times. */
  constructor(
    cluster: SimulatedCluster,
    node: SimulatedNode,
    { random, process }: { readonly random: Random; readonly process: Process }
  ) {
    this.#cluster = cluster
    this.#node = node
    this.#name = node.name
    this.#random = random
    this.#process = process
    const isStopped = random.below(2) === 0
    if (isStopped) node.kill(false)
    this.#disk = node.disk.image()
    this.#store = node.store.image()
    this.#position = positionOf(this.#disk)
    if (isStopped) node.boot()
    const delayMs = isStopped ? 0 : between(random, [0, 300])
    cluster.sim.schedule(process, delayMs, 'second half of an image', () => {
      if (!isStopped) this.#copyAgain()
      this.#poll()
    })
  }

  get isKnownToAll(): boolean {
    return (
      this.#node.name === this.#name &&
      this.#cluster.intactNodes.every(({ name, version = BOOTS_SINCE }) => {
        return version >= BOOTS_SINCE && (name === this.#name || this.#witnesses.has(name))
      })
    )
  }

  discard(): void {
    this.#pollsUntil = 0
  }

  /**
   * Restores the copy on the node, which must be down. The copy may then start a few times unseen,
   * which raises its boot count, and a witness may restart.
   */
  restore(): boolean {
    const node = this.#node
    node.disk.restore(this.#disk)
    node.store.restore(this.#store)
    node.markDiskLost('old-image')
    this.#isRestored = true
    this.#pollsUntil = this.#cluster.sim.now + CHECKED_MS
    for (let boots = this.#random.below(4); boots > 0; boots--) {
      node.boot()
      node.kill(false)
    }
    const witness = pick(this.#random, this.#cluster.intactNodes)
    if (this.#random.below(2) === 0 && witness.server !== undefined) {
      witness.kill()
      witness.boot()
    }
    return true
  }

  #copyAgain(): void {
    if (this.#random.below(2) === 0) this.#store = this.#node.store.image()
    else this.#disk = this.#node.disk.image()
    this.#position = positionOf(this.#disk)
  }

  #poll(): void {
    const { sim, intactNodes } = this.#cluster
    if (sim.now >= this.#pollsUntil || this.#node.name !== this.#name) return
    const own = this.#node.server?.membership.rollbackDetector.boots.at(-1)
    if (this.#isRestored && own !== undefined) this.#nonces.add(own.bootNonce)
    for (const member of intactNodes) {
      if (this.#isRestored) this.#check(member)
      else if (member !== this.#node && this.#hasSeenNode(member)) this.#witnesses.add(member.name)
    }
    sim.schedule(this.#process, POLL_MS, 'look for witnesses of an image', () => this.#poll())
  }

  #hasSeenNode({ server, process, disk }: SimulatedNode): boolean {
    if (server === undefined || process === undefined) return false
    const { storeId, bootCount, sequence } = this.#position
    const { membership, diskMonitor } = server
    if ((membership.hello(this.#name)?.bootCount ?? 0) > bootCount) return true
    const isReported =
      (membership.rollbackDetector.lastSeen(storeId)?.durableSequence ?? 0) > sequence
    const canSync = !process.paused && !process.busy && !disk.isSlow && diskMonitor.level !== 'full'
    const { now } = this.#cluster.sim
    if (!isReported || !canSync) this.#reportedAt.delete(process)
    else if (!this.#reportedAt.has(process)) this.#reportedAt.set(process, now)
    return now - (this.#reportedAt.get(process) ?? now) >= SYNCED_MS
  }

  #check({ name, server }: SimulatedNode): void {
    const accepted = server?.membership.rollbackDetector.lastSeen(this.#position.storeId)
    if (accepted === undefined || !this.#witnesses.has(name)) return
    if (this.#nonces.has(accepted.bootNonce))
      throw new Violation(`${name} accepted ${this.#name} on an old copy of its data directory`)
  }
}

function positionOf(image: DiskImage) {
  const { storeId = '', bootCount = Number.POSITIVE_INFINITY } = identityOf(image) ?? {}
  return { storeId, bootCount, sequence: logEnd(image) }
}
