import type { Random } from '../../../src/base/platform/random.ts'
import { UnusableData } from '../../../src/core/runtime/unusable-data.ts'
import type { DiskImage } from '../../../src/testing/simulation/disk.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import type { StoreImage } from '../../../src/testing/simulation/state-store.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { identityOf, logEnd } from '../../support/simulation/disk-state.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

const POLL_MS = 20
/** A member that has had no witness to ask for this long may accept the copy. */
const UNPROTECTED_MS = 400
/** A member syncs what a status has told it within this time, unless its disk is slow. */
const SYNCED_MS = 700

/**
 * A copy of a node's data directory. A member that has seen the node since the copy was made is a
 * witness, whatever it has stored, and must never accept the node on that copy. Nor may
 * another member count it towards a majority while it can ask a witness. Once it cannot, the node
 * is stopped for good. That is needed only for a disk image: a node on copied files must itself
 * wait for the witness, whatever the others can reach.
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
  /** Since when each process of another member has been unable to ask a witness. */
  readonly #unprotectedAt = new Map<Process, number>()
  /** For a copy of the files, the members that it knows. Empty for a disk image. */
  readonly #knownMembers: readonly string[]
  #isRestored = false
  #isDiscarded = false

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
    this.#knownMembers = (random.below(2) === 0 && node.server?.membership.others) || []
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

  /** Whether the copy waits for a witness, or every member is one or can ask one. */
  get isDetectable(): boolean {
    if (this.#node.name !== this.#name) return false
    if (this.#knownMembers.length > 0) return this.#awaitsWitness
    const others = this.#cluster.intactNodes.filter((node) => node !== this.#node)
    return (
      others.some(({ name }) => this.#witnesses.has(name)) &&
      others.every((member) => member.server === undefined || this.#isProtected(member))
    )
  }

  get #awaitsWitness(): boolean {
    const isWitness = ({ name, removalRequests }: SimulatedNode): boolean =>
      this.#witnesses.has(name) && this.#knownMembers.includes(name) && removalRequests === 0
    // Earlier releases do not notice copied files.
    return this.#node.program === undefined && this.#cluster.intactNodes.some(isWitness)
  }

  discard(): void {
    this.#isDiscarded = true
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
    node.hasCopiedFiles = this.#knownMembers.length > 0
    this.#isRestored = true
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
    const { name, absence, fault } = this.#node
    const isRefused = fault instanceof UnusableData && fault.refusal === 'stale_disk'
    if (this.#isDiscarded || name !== this.#name || absence !== undefined || isRefused) return
    const own = this.#node.server?.membership.rollbackDetector.boots.at(-1)
    if (this.#isRestored && own !== undefined) this.#nonces.add(own.bootNonce)
    if (!this.#isRestored) {
      for (const member of intactNodes)
        if (member !== this.#node && this.#hasSeenNode(member)) this.#witnesses.add(member.name)
    } else if (this.#knownMembers.length > 0) this.#checkCopiedFiles()
    else for (const member of intactNodes) this.#check(member)
    sim.schedule(this.#process, POLL_MS, 'look for witnesses of an image', () => this.#poll())
  }

  #hasSeenNode({ server, process, disk }: SimulatedNode): boolean {
    if (server === undefined || process === undefined) return false
    const { storeId, bootCount, sequence } = this.#position
    const { membership, diskMonitor } = server
    const hasAccepted = !server.bootChecks.isPending(this.#name)
    if (hasAccepted && (membership.hello(this.#name)?.bootCount ?? 0) > bootCount) return true
    const isReported =
      (membership.rollbackDetector.lastSeen(storeId)?.durableSequence ?? 0) > sequence
    const canSync = !process.paused && !process.busy && !disk.isSlow && diskMonitor.level !== 'full'
    const { now } = this.#cluster.sim
    if (!isReported || !canSync) this.#reportedAt.delete(process)
    else if (!this.#reportedAt.has(process)) this.#reportedAt.set(process, now)
    return now - (this.#reportedAt.get(process) ?? now) >= SYNCED_MS
  }

  #isProtected({ name, server, process }: SimulatedNode): boolean {
    if (this.#witnesses.has(name) || server?.membership.isMember !== true) return true
    if (process?.paused || process?.busy) return false
    const others = server.membership.others ?? []
    return this.#cluster.intactNodes.some(
      ({ name: id }) =>
        this.#witnesses.has(id) && others.includes(id) && server.detector.isReachable(id)
    )
  }

  #checkCopiedFiles(): void {
    if (!this.#awaitsWitness) this.#stopForGood()
    else if (this.#node.server?.copyCheck.isPending === false)
      throw new Violation(`${this.#name} takes part in Raft on an old copy of its files`)
  }

  #stopForGood(): void {
    this.#node.markAbsent('dead')
    this.#node.kill()
  }

  #check(member: SimulatedNode): void {
    const { name, server, process } = member
    if (server === undefined || process === undefined || this.#node.absence !== undefined) return
    const { now } = this.#cluster.sim
    if (this.#isProtected(member)) this.#unprotectedAt.delete(process)
    else if (!this.#unprotectedAt.has(process)) this.#unprotectedAt.set(process, now)
    const unprotectedMs = now - (this.#unprotectedAt.get(process) ?? now)
    if (unprotectedMs >= UNPROTECTED_MS) return this.#stopForGood()
    const accepted = this.#witnesses.has(name)
      ? server.membership.rollbackDetector.lastSeen(this.#position.storeId)
      : !server.bootChecks.isPending(this.#name) && server.bootChecks.hello(this.#name)
    if (accepted && this.#nonces.has(accepted.bootNonce))
      throw new Violation(`${name} accepted ${this.#name} on an old copy of its data directory`)
  }
}

function positionOf(image: DiskImage) {
  const { storeId = '', bootCount = Number.POSITIVE_INFINITY } = identityOf(image) ?? {}
  return { storeId, bootCount, sequence: logEnd(image) }
}
