import { assert } from '../../base/platform/assert.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { FRAME, type Frame } from '../../base/protocol/links/frame.ts'
import type { Hello } from '../../base/protocol/links/handshake.ts'

/** Throws Malformed, which closes the link. */
export type FrameHandler = (peer: NodeId, frame: Frame) => void
export type FrameHandlers = { readonly [Name in keyof typeof FRAME]?: FrameHandler }

/**
 * A component of a node that works periodically, keeps facts about linked nodes, or receives frames
 * from them. `NodeServer` lists its parts, and calls them in the order of that list.
 */
export interface Part {
  /** The interval of `tick`. By default it runs at every tick of the node, ten times a second. */
  readonly everyMs?: number
  /** Whether `tick` ends when the node begins to stop. */
  readonly onlyWhileServing?: true
  /** `now` is the monotonic time, and `lagMs` is how late the node's tick has begun. */
  tick?(now: number, lagMs: number): void
  /** Called when a link to another node is accepted. Links to clients are not reported. */
  onNodeUp?(peer: NodeId, hello: Hello): void
  onNodeDown?(peer: NodeId): void
  /** The frames of other nodes that this part handles, whether they come on a link or relayed. */
  readonly frames?: FrameHandlers
}

interface Lifecycle {
  isStopping(): boolean
  isClosed(): boolean
}

/** Passes the events of a node to its parts. */
export class Parts {
  readonly #node: Lifecycle
  readonly #parts: { readonly part: Part; dueAt: number }[] = []
  readonly #handlers = new Map<number, FrameHandler>()

  constructor(node: Lifecycle) {
    this.#node = node
  }

  add(part: Part): void {
    this.#parts.push({ part, dueAt: 0 })
    for (const [name, handler] of Object.entries(part.frames ?? {})) {
      const kind = FRAME[name as keyof typeof FRAME]
      assert(!this.#handlers.has(kind), `two parts handle "${name}" frames`)
      this.#handlers.set(kind, handler)
    }
  }

  tick(now: number, lagMs: number): void {
    for (const scheduled of this.#parts) {
      // A disk fault in one part closes the node at once.
      if (this.#node.isClosed()) return
      const { part } = scheduled
      if (now < scheduled.dueAt || (part.onlyWhileServing && this.#node.isStopping())) continue
      scheduled.dueAt = now + (part.everyMs ?? 0)
      part.tick?.(now, lagMs)
    }
  }

  onNodeUp(peer: NodeId, hello: Hello): void {
    for (const { part } of this.#parts) part.onNodeUp?.(peer, hello)
  }

  onNodeDown(peer: NodeId): void {
    for (const { part } of this.#parts) part.onNodeDown?.(peer)
  }

  handlerOf(kind: number): FrameHandler | undefined {
    return this.#handlers.get(kind)
  }
}
