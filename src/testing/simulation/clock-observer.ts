import { decodeEnvelope } from '../../base/protocol/health/frames.ts'
import { decodeFrame, FRAME } from '../../base/protocol/links/frame.ts'
import { decodeClockReply } from '../../base/protocol/links/node-messages.ts'
import type { NodeServer } from '../../core/server/node.ts'
import type { Simulator } from './simulator.ts'

/** Records how a node learned the cluster time, each time that it started without it. */
export class ClockObserver {
  /** The longest round trip in which the node got the time from another that knew it. */
  roundTripMs = 0
  /** The distance from true time of each cluster time that the node took without such a reply. */
  readonly unmeasuredErrorsMs: number[] = []
  readonly #sim: Simulator
  /** The server, while it has no time to go by. */
  #server: NodeServer | undefined

  constructor(sim: Simulator) {
    this.#sim = sim
  }

  onStart(server: NodeServer): void {
    // `time` is undefined in a release that has no cluster clock.
    this.#server = server.time?.isKnown === false ? server : undefined
  }

  /** Call it before the node receives the frame. */
  onFrame(bytes: Uint8Array): void {
    this.#check()
    if (this.#server === undefined) return
    const frame = decodeFrame(bytes)
    const envelope = frame.kind === FRAME.envelope ? decodeEnvelope(frame) : undefined
    const isRead =
      envelope !== undefined &&
      envelope.to === this.#server.membership.identity.nodeId &&
      this.#server.bootChecks.hello(envelope.from)?.bootNonce === envelope.bootNonce
    const { kind, head } = isRead ? decodeFrame(envelope.bytes) : frame
    const reply = kind === FRAME.clockReply ? decodeClockReply(head) : undefined
    if (reply?.isKnown !== true) return
    const roundTripMs = this.#server.nodeReplicas.clock.monotonic() - reply.queriedAt
    this.roundTripMs = Math.max(this.roundTripMs, roundTripMs)
    this.#server = undefined
  }

  onKill(): void {
    this.#check()
    this.#server = undefined
  }

  #check(): void {
    if (this.#server === undefined) return
    const { time, nodeReplicas } = this.#server
    if (!time.isKnown && ![...nodeReplicas.replicas()].some(({ mayServe }) => mayServe)) return
    this.unmeasuredErrorsMs.push(time.now() - this.#sim.unixStart - this.#sim.now)
    this.#server = undefined
  }
}
