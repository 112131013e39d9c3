import { probe } from '../../../base/platform/code-probe.ts'
import { BOOT_CHECKS_SINCE } from '../../../base/protocol/formats.ts'
import { FRAME, type Frame } from '../../../base/protocol/frame.ts'
import type { Hello } from '../../../base/protocol/handshake.ts'
import {
  decodeBootQuery,
  decodeBootReply,
  encodeBootQuery,
  encodeBootReply
} from '../../../base/protocol/health/frames.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { FailureDetector } from '../health/failure-detector.ts'
import type { NodeDeps } from '../ports.ts'
import type { Membership } from './membership.ts'
import type { Relays } from './relays.ts'
import type { Versions } from './versions.ts'

/** A member's reply is awaited for this long after it was last reachable, or this node started. */
const UNREACHABLE_MS = 1_000
const RESEND_MS = 200
/** Further and larger frames of an unchecked node are dropped, and it sends them again. */
const HELD_FRAMES_MAX = 32
const HELD_FRAME_BYTES_MAX = 64 * 1024

interface Node {
  readonly deps: Pick<NodeDeps, 'clock'>
  readonly detector: FailureDetector
  readonly membership: Membership
  readonly relays: Relays
  readonly versions: Versions
}

interface Check {
  readonly hello: Hello
  /** Replies to earlier rounds may be older than the hello. */
  readonly round: number
  readonly held: (() => void)[]
  isRecorded: boolean
}

/**
 * A node that has started may run on an old copy of its directory, and only members that have seen
 * it since can tell. So it counts towards no majority here until all reachable members have said
 * what they last saw of it, and this node has durably recorded the new boot.
 */
export class BootChecks {
  readonly #node: Node
  readonly #nonce: number
  readonly #refuse: (hello: Hello) => void
  /** The latest hello of each node that was not refused, whether it came on a link or relayed. */
  readonly #hellos = new Map<NodeId, Hello>()
  readonly #pending = new Map<NodeId, Check>()
  readonly #members = new Map<NodeId, { reachableAt: number; askedAt: number; round: number }>()
  #round = 0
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

  /** Call it for each hello that this node's own records allow. */
  onHello(hello: Hello): void {
    if (this.#hellos.get(hello.nodeId)?.bootNonce === hello.bootNonce) return
    this.#hellos.set(hello.nodeId, hello)
    const check: Check = { hello, round: ++this.#round, held: [], isRecorded: false }
    this.#pending.set(hello.nodeId, check)
    this.#node.membership.rollbackDetector.whenDurable(() => {
      check.isRecorded = true
      this.advance()
    })
    this.advance()
  }

  /** Calls `deliver` once `node` has passed its check. */
  hold(node: NodeId, bytes: number, deliver: () => void): void {
    const held = this.#pending.get(node)?.held ?? []
    if (held.length < HELD_FRAMES_MAX && bytes <= HELD_FRAME_BYTES_MAX) held.push(deliver)
    this.advance()
  }

  /** Throws Malformed. */
  onFrame(peer: NodeId, { kind, head }: Frame): void {
    const { rollbackDetector } = this.#node.membership
    if (kind === FRAME.bootQuery) {
      const reply = { ...decodeBootQuery(head), seen: rollbackDetector.seen }
      this.#node.relays.send(peer, encodeBootReply(reply))
      return
    }
    const { nonce, round, seen } = decodeBootReply(head)
    const member = this.#members.get(peer)
    if (nonce !== this.#nonce || member === undefined) return
    member.round = Math.max(member.round, round)
    member.askedAt = Number.NEGATIVE_INFINITY
    for (const [node, { hello }] of this.#pending) {
      if (!rollbackDetector.adoptIfContradicted(hello, seen)) continue
      probe('server: learns from another member that a disk was rolled back')
      this.#pending.delete(node)
      this.#hellos.delete(node)
      this.#refuse(hello)
    }
    this.advance()
  }

  /** Call it every tick. */
  advance(): void {
    const { deps, membership, versions } = this.#node
    const { others } = membership
    if (others === undefined) return
    const now = deps.clock.monotonic()
    // After a start or a pause, this node does not know yet which members it can reach.
    if (now - this.#advancedAt > UNREACHABLE_MS) this.#members.clear()
    this.#advancedAt = now
    const awaited = versions.cluster < BOOT_CHECKS_SINCE ? [] : this.#ask(others, now)
    for (const [node, { round, held, isRecorded }] of this.#pending) {
      if (!isRecorded) continue
      if (awaited.some((id) => id !== node && (this.#members.get(id)?.round ?? 0) < round)) continue
      this.#pending.delete(node)
      for (const deliver of held) deliver()
    }
  }

  /** Queries the members that owe a reply. Returns those that are or were recently reachable. */
  #ask(others: readonly NodeId[], now: number): readonly NodeId[] {
    const { detector, relays, versions } = this.#node
    return others.filter((id) => {
      const member = this.#members.get(id) ?? { reachableAt: now, askedAt: -RESEND_MS, round: 0 }
      this.#members.set(id, member)
      if (detector.isReachable(id)) member.reachableAt = now
      const isOwed = this.#pending.size > 0 && member.round < this.#round
      const canRead = (versions.of(id) ?? versions.own) >= BOOT_CHECKS_SINCE
      if (isOwed && canRead && now >= member.askedAt + RESEND_MS) {
        const query = encodeBootQuery({ nonce: this.#nonce, round: this.#round })
        if (relays.send(id, query)) member.askedAt = now
      }
      return now - member.reachableAt < UNREACHABLE_MS
    })
  }
}
