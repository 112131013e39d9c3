import { probe } from '../../../base/platform/code-probe.ts'
import { BOOT_QUERY, BOOT_REPLY } from '../../../base/protocol/health/frames.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Frame } from '../../../base/protocol/links/frame.ts'
import type { Hello } from '../../../base/protocol/links/handshake.ts'
import { REPLY_MS } from '../../../base/protocol/timing.ts'
import type { LinkTimes } from '../../replication/time/link-times.ts'
import type { FrameHandlers, Part } from '../../runtime/part.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import type { CopyCheck } from '../identity/copy-check.ts'
import type { FailureDetector } from '../links/failure-detector.ts'
import type { Relays } from '../links/relays.ts'
import { bootFilterFor, recordsFor } from './boot-filters.ts'
import type { InitialLinks } from './initial-links.ts'
import type { Membership } from './membership.ts'

/** A member that has not answered is asked again at this interval. */
const RESEND_MS = 200

/** Further and larger frames of an unchecked node are dropped, and it sends them again. */
const HELD_FRAMES_MAX = 32
const HELD_FRAME_BYTES_MAX = 64 * 1024

interface Node {
  readonly copyCheck: CopyCheck
  readonly deps: Pick<NodeDeps, 'clock' | 'transport'>
  readonly detector: FailureDetector
  readonly health: { readonly initialLinks: InitialLinks }
  readonly links: Pick<LinkTimes, 'slowdown'>
  readonly membership: Membership
  readonly relays: Relays
}

interface Check {
  readonly hello: Hello
  /** Replies to earlier rounds may be older than the hello. */
  readonly round: number
  /** Whether this is the first boot of its sender, and this node saw it as the cluster formed. */
  readonly isInitial: boolean
  readonly held: (() => void)[]
  isRecorded: boolean
}

/**
 * A node that has started may run on an old copy of its directory, and only members that have seen
 * it since can tell. So it counts towards no majority here until all reachable members have said
 * what they last saw of it, and this node has durably recorded the new boot.
 *
 * While a cluster forms, every node checks every other. There, a
 * member's link to the node takes the place of its reply: it has accepted the hello by the same
 * records. That applies only to the first boot of a directory, which is never an old copy.
 *
 * When all nodes restart, they first link with each other. They have then seen the same boots,
 * which a digest in the query confirms.
 *
 * A member that stays silent is not awaited, so a node that knows that it runs on a copy also sends
 * queries for itself; see CopyCheck.
 */
export class BootChecks implements Part {
  readonly frames: FrameHandlers = {
    bootQuery: (peer, { head }) => this.#onQuery(peer, head),
    bootReply: (peer, { head }) => this.#onReply(peer, head)
  }
  readonly #node: Node
  readonly #nonce: number
  readonly #refuse: (hello: Hello) => void
  /** The latest hello of each node that was not refused, whether it came on a link or relayed. */
  readonly #hellos = new Map<NodeId, Hello>()
  readonly #pending = new Map<NodeId, Check>()
  readonly #members = new Map<NodeId, { reachableAt: number; askedAt: number; round: number }>()
  #round = 0
  #startedAt = 0
  #advancedAt = Number.NEGATIVE_INFINITY

  constructor(node: Node, bootNonce: number, refuse: (hello: Hello) => void) {
    this.#node = node
    this.#nonce = bootNonce
    this.#refuse = refuse
  }

  hello(node: NodeId): Hello | undefined {
    return this.#hellos.get(node)
  }

  isPending(node: NodeId): boolean {
    return this.#pending.has(node)
  }

  onNodeUp(_: NodeId, hello: Hello): void {
    this.onHello(hello)
  }

  /** Call it for each hello that this node's own records allow. */
  onHello(hello: Hello): void {
    if (this.#hellos.get(hello.nodeId)?.bootNonce === hello.bootNonce) return
    this.#hellos.set(hello.nodeId, hello)
    const { deps, membership, health } = this.#node
    // The first report, which makes the sender reachable, can follow a round trip later.
    const member = this.#members.get(hello.nodeId)
    if (member !== undefined) member.reachableAt = deps.clock.monotonic()
    const isForming = !membership.isMember || health.initialLinks.isSettling(hello.nodeId)
    const isInitial = isForming && hello.bootCount === 1
    const check: Check = { hello, round: ++this.#round, isInitial, held: [], isRecorded: false }
    this.#pending.set(hello.nodeId, check)
    membership.rollbackDetector.whenDurable(() => {
      check.isRecorded = true
      this.#advance()
    })
    this.#advance()
  }

  /** Calls `deliver` once `node` has passed its check. */
  hold(node: NodeId, bytes: number, deliver: () => void): void {
    const held = this.#pending.get(node)?.held ?? []
    if (held.length < HELD_FRAMES_MAX && bytes <= HELD_FRAME_BYTES_MAX) held.push(deliver)
    this.#advance()
  }

  #onQuery(peer: NodeId, head: Frame['head']): void {
    const query = BOOT_QUERY.decode(head)
    const reply = { ...query, seen: recordsFor(this.#node.membership, query.filter) }
    this.#node.relays.send(peer, BOOT_REPLY.encode(reply))
  }

  #onReply(peer: NodeId, head: Frame['head']): void {
    const { copyCheck, membership } = this.#node
    const { rollbackDetector, map } = membership
    const { nonce, round, seen } = BOOT_REPLY.decode(head)
    const member = this.#members.get(peer)
    if (nonce !== this.#nonce || member === undefined) return
    member.round = Math.max(member.round, round)
    // A newer map may have further members that have seen the original of this node.
    if ((this.#hellos.get(peer)?.epoch ?? 0) <= (map?.epoch ?? 0)) copyCheck.onAnswer(peer)
    if (!copyCheck.awaits(peer)) member.askedAt = Number.NEGATIVE_INFINITY
    for (const [node, { hello }] of this.#pending) {
      if (!rollbackDetector.adoptIfContradicted(hello, seen)) continue
      probe('mesh: learns from another member that a disk was rolled back')
      this.#pending.delete(node)
      this.#hellos.delete(node)
      this.#refuse(hello)
    }
    this.#advance()
  }

  tick(): void {
    this.#advance()
  }

  #advance(): void {
    const { deps, membership } = this.#node
    const { others } = membership
    if (others === undefined) return
    const now = deps.clock.monotonic()
    // After a start or a pause, this node does not know yet which members it can reach.
    if (now - this.#advancedAt > REPLY_MS) {
      this.#members.clear()
      this.#startedAt = now
    }
    this.#advancedAt = now
    const awaited = this.#ask(others, now)
    for (const [node, check] of this.#pending) {
      if (!check.isRecorded || awaited.some((id) => this.#owesReply(id, check))) continue
      this.#pending.delete(node)
      for (const deliver of check.held) deliver()
    }
  }

  #owesReply(member: NodeId, { hello, round, isInitial }: Check): boolean {
    const { membership, health } = this.#node
    const { nodeId, bootNonce } = hello
    if (member === nodeId || (this.#members.get(member)?.round ?? 0) >= round) return false
    // The node's report counts only if it comes from the process that is being checked.
    if (!isInitial || membership.hello(nodeId)?.bootNonce !== bootNonce) return true
    return !health.initialLinks.areLinked(member, nodeId)
  }

  /** Queries the members that owe a reply. Returns those that are or were recently reachable. */
  #ask(others: readonly NodeId[], now: number): readonly NodeId[] {
    const { copyCheck, detector, links, relays } = this.#node
    const { initialLinks } = this.#node.health
    const due = [...this.#pending.values()].filter(
      ({ hello, isInitial }) =>
        !initialLinks.isRestarting && !(isInitial && initialLinks.isSettling(hello.nodeId))
    )
    const isLinking = initialLinks.isRestarting || this.#hasLateHandshake(now)
    return others.filter((id) => {
      const member = this.#members.get(id) ?? { reachableAt: now, askedAt: -RESEND_MS, round: 0 }
      this.#members.set(id, member)
      const isExpected = isLinking || initialLinks.isSettling(id) || detector.awaitsReportOf(id)
      if (isExpected || detector.isReachable(id)) member.reachableAt = now
      const isOwed = copyCheck.awaits(id) || due.some((check) => this.#owesReply(id, check))
      if (isOwed && now >= member.askedAt + RESEND_MS) {
        if (relays.send(id, this.#queryFor(member.round))) member.askedAt = now
      }
      // A restart waits this long if a member is dead.
      return now - member.reachableAt < REPLY_MS * links.slowdown
    })
  }

  /**
   * Whether a connection from the first REPLY_MS is still being set up after that time. Its
   * peer is not known yet, and may also be the relay for any member.
   */
  #hasLateHandshake(now: number): boolean {
    const overdueMs = now - this.#startedAt - REPLY_MS
    return overdueMs >= 0 && this.#node.deps.transport.hasHandshakeOlderThan?.(overdueMs) === true
  }

  /** The reply counts for all rounds so far, so the filter covers all since `answeredRound`. */
  #queryFor(answeredRound: number): readonly Uint8Array[] {
    const { membership } = this.#node
    const query = { nonce: this.#nonce, round: this.#round }
    const hellos = [...this.#pending.values()]
      .filter(({ round }) => round > answeredRound)
      .map(({ hello }) => hello)
    return BOOT_QUERY.encode({ ...query, filter: bootFilterFor(membership, hellos) })
  }
}
