import { unlessMalformed } from '../../../base/protocol/bytes.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Reply, Request } from '../../../base/protocol/links/request.ts'
import {
  BATCH_PAGES_MAX,
  decodePageReplies,
  PAGE_REQUESTS,
  type PageReply
} from '../../../base/protocol/reads/scan-batch.ts'
import type { SentRequest } from '../calls/call.ts'

interface Page {
  readonly sent: SentRequest
  readonly request: Request
  /** The id of the request that carries the page; 0 until it is sent. */
  requestId: number
  isCancelled: boolean
}

interface ScanBatchesDeps {
  soon(run: () => void): void
  newRequestId(): number
  /** Sends `request` to the node of `pages`, on their behalf. Returns false if it was not sent. */
  send(request: Request, pages: readonly SentRequest[]): boolean
  cancel(node: NodeId, id: number): void
  onReply(node: NodeId, reply: Reply): void
}

/**
 * Sends the page requests that one scan has for one node as a single request, and splits the reply.
 * Each page remains a separate call, which is redirected and retried on its own.
 */
export class ScanBatches {
  readonly #deps: ScanBatchesDeps
  /**
   * The page requests queued in this turn, keyed by the `batch` object that identifies their scan.
   */
  #queued = new Map<object, Page[]>()
  /** The pages in flight, by node and by the id of the request that carries them. */
  readonly #sent = new Map<NodeId, Map<number, readonly Page[]>>()
  readonly #pages = new WeakMap<SentRequest, Page>()

  constructor(deps: ScanBatchesDeps) {
    this.#deps = deps
  }

  /** Returns false if the request must be sent alone. */
  add(sent: SentRequest, request: Request): boolean {
    const batch = batchOf(sent, request)
    if (batch === undefined) return false
    if (this.#queued.size === 0) this.#deps.soon(() => this.#flush())
    const pages = this.#queued.get(batch) ?? []
    const page = { sent, request, requestId: 0, isCancelled: false }
    this.#pages.set(sent, page)
    pages.push(page)
    this.#queued.set(batch, pages)
    return true
  }

  /** Passes a reply on, as one reply for each page if it answers a batch. */
  onReply(node: NodeId, reply: Reply): void {
    const requests = this.#sent.get(node)
    const pages = requests?.get(reply.id)
    if (pages === undefined) return this.#deps.onReply(node, reply)
    requests?.delete(reply.id)
    const parts = splitReply(reply, pages.length)
    for (const [i, page] of pages.entries()) {
      const part = parts[i]
      const waitMs = part?.waitMs || reply.waitMs
      if (part === undefined) this.#deps.soon(() => this.#send(node, [page]))
      else this.#deps.onReply(node, { ...reply, ...part, waitMs, id: page.sent.id })
    }
  }

  /**
   * Cancels a request, batched or not. A batch is cancelled only once all its pages have been
   * cancelled.
   */
  cancel(sent: SentRequest): void {
    const page = this.#pages.get(sent)
    if (page !== undefined) {
      page.isCancelled = true
      const requests = this.#sent.get(sent.node)
      if (!requests?.get(page.requestId)?.every(({ isCancelled }) => isCancelled)) return
      requests.delete(page.requestId)
    }
    this.#deps.cancel(sent.link, page?.requestId ?? sent.id)
  }

  onLinkDown(node: NodeId): void {
    this.#sent.delete(node)
  }

  #flush(): void {
    const queued = this.#queued
    this.#queued = new Map()
    for (const all of queued.values()) {
      for (const alike of Map.groupBy(all, ({ request }) => request.allowsFollower).values())
        for (const [node, pages] of Map.groupBy(alike, ({ sent }) => sent.node))
          while (pages.length > 0) this.#send(node, pages.splice(0, BATCH_PAGES_MAX))
    }
  }

  #send(node: NodeId, all: readonly Page[]): void {
    const pages = all.filter(({ isCancelled }) => !isCancelled)
    if (pages.length === 0) return
    const requests = pages.map(({ request }) => request)
    // Even a single page gets a new id. Later requests may have overtaken it in the queue, and a
    // node drops a request whose id is too old.
    const first = { ...(requests[0] as Request), id: this.#deps.newRequestId() }
    const request: Request =
      pages.length === 1 ? first : { ...first, kind: 'scans', body: PAGE_REQUESTS.encode(requests) }
    const carried = pages.map(({ sent }) => sent)
    if (!this.#deps.send(request, carried)) return
    for (const page of pages) page.requestId = request.id
    this.#sent.set(node, (this.#sent.get(node) ?? new Map()).set(request.id, pages))
  }
}

/**
 * Returns the batch that the request may join, if any. Retries and requests that search for a
 * leader are sent alone, because they would delay the whole batch.
 */
function batchOf(
  { owner, node, link }: SentRequest,
  { allowsFollower }: Request
): object | undefined {
  if (owner.type !== 'call' || owner.operation.kind !== 'scan' || node !== link) return undefined
  const isRetry = owner.attempt > 0 || owner.copies.length > 1
  const isProbe = owner.needsLeader && !allowsFollower && owner.route?.leader !== node
  return isRetry || isProbe ? undefined : owner.operation.batch
}

/**
 * Returns one reply per page; a rejection is repeated for each. Returns none if the reply is
 * malformed, so that each page is requested again alone.
 */
function splitReply(reply: Reply, length: number): readonly PageReply[] {
  if (length === 1 || reply.outcome !== 'ok') return Array.from({ length }, () => reply)
  return unlessMalformed(() => decodePageReplies(reply.body, length)) ?? []
}
