import { realTimers } from '../../../base/platform/system.ts'
import { Holdings } from '../../../base/protocol/access/holdings.ts'
import { failure } from '../../../base/protocol/errors.ts'
import { groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { groupsOf } from '../../../client/calls/arguments.ts'
import type { FeedSpec } from '../../../client/operations/changes/change-feed.ts'
import { parseMomentCursor } from '../../../client/operations/moments/moment-cursor.ts'
import type { PollSender } from '../../../client/operations/watches/watch-polls.ts'
import type { WatchSpec } from '../../../client/operations/watches/watcher.ts'
import { usageOf } from '../../../core/server/shares/shares.ts'
import { BadRequest, quoteValue } from '../bad-request.ts'
import type { EndpointCall } from '../endpoint-call.ts'
import type { HttpReply } from '../exchange.ts'
import { EventStream, type OpenEvents, startEventStream } from '../output/event-stream.ts'
import { END_ID, feedEvents } from '../output/feed-events.ts'
import { ResponseOutput, targetOf } from '../output/response-output.ts'
import { SharedPolls } from '../output/shared-polls.ts'
import { watchEvents } from '../output/watch-events.ts'
import { rangeOf } from '../ranges.ts'
import { decodeUrlKey, type Encoding } from '../url-keys.ts'
import { openAt, startOf } from './watch-start.ts'

const WATCHES_MAX = 1_200
const TOO_MANY = `this node has reached its limit of ${WATCHES_MAX} open watches; use another node`

/** Watches and change feeds, which count towards the same limit. */
export class WatchRoutes {
  readonly #streams = new Set<EventStream>()
  readonly #byPrincipal = new Holdings()
  readonly #polls = new SharedPolls(realTimers)
  #isClosed = false

  watch({ reply, query, headers, options }: EndpointCall<'watch'>): void {
    const { timeoutMs, trace } = options
    const { encoding, initial, previous = false } = query
    const { from, since: text } = startOf(query, headers['last-event-id'])
    const spec = { ...watchTarget(query, encoding), timeoutMs, from, initial, previous }
    this.#serve(reply, (output, onUpdate) => {
      const backend = reply.request.backend()
      const sendPoll: PollSender = (poll, send, done) =>
        output.send(poll, (each, finish) => this.#polls.send(each, send, finish), done)
      const senders = { sendPoll, sendScan: output.send }
      return openAt(backend, { name: 'since', text, timeoutMs, onUpdate }, (since) => {
        const watch = backend.watch({ ...spec, ...senders, since }, onUpdate, trace)
        const format = { encoding, map: () => backend.map() }
        return watch && watchEvents(watch, format, (change) => output.onTaken(change))
      })
    })
  }

  changes({ reply, query, headers, options }: EndpointCall<'changes'>): void {
    const { timeoutMs, trace } = options
    const { encoding, initial = false, previous = true } = query
    const { from, since: text } = startOf(query, headers['last-event-id'])
    if (query.until !== undefined && (initial || (!from && text === undefined)))
      throw new BadRequest('until needs since or from, and cannot be combined with initial')
    // An EventSource reconnects after every stream, until it gets this status.
    if (query.until !== undefined && from === END_ID) return void reply.code(204).send()
    if (from !== undefined && !(from === '' ? initial : parseMomentCursor(from)))
      throw new BadRequest(`from must be the cursor of a feed or snapshot, not ${quoteValue(from)}`)
    const spec = { ...watchTarget(query, encoding), timeoutMs, initial, previous }
    this.#serve(reply, (_, onUpdate) => {
      const backend = reply.request.backend()
      const partitions = spec.groupsOf(backend.map()?.settings.partitions ?? 1).length
      const output = (): ResponseOutput => this.#outputOf(reply)
      const format = { encoding, map: () => backend.map() }
      const open = (moments: Pick<FeedSpec, 'from' | 'until'>) =>
        feedEvents({ partitions, format, output, onUpdate }, (limits) =>
          backend.changes({ ...spec, ...limits, ...moments }, onUpdate, trace)
        )
      return openAt(backend, { name: 'since', text, timeoutMs, onUpdate }, (since) =>
        openAt(backend, { name: 'until', text: query.until, timeoutMs, onUpdate }, (until) =>
          open({ from: since ?? from, until })
        )
      )
    })
  }

  /** Ends all streams. Clients can resume on another node. */
  end(): void {
    this.#isClosed = true
    for (const stream of [...this.#streams]) stream.end()
  }

  #outputOf({ request, raw }: HttpReply): ResponseOutput {
    return ResponseOutput.of(targetOf(request.backend().output, raw))
  }

  #serve(reply: HttpReply, open: OpenEvents): void {
    const { request } = reply
    if (request.method === 'HEAD') {
      // `reply.send` would add a Content-Length that the real stream does not have.
      startEventStream(reply).end()
      return
    }
    const { shares, caller } = request.backend()
    const principal = caller?.principal ?? ''
    const stream = new EventStream(reply, {
      output: () => this.#outputOf(reply),
      open,
      onEnd: () => {
        if (this.#streams.delete(stream)) this.#byPrincipal.add(principal, -1)
      }
    })
    const usage = usageOf('HTTP watches', WATCHES_MAX, this.#byPrincipal)
    const refusal = shares?.refusal(usage, principal)
    if (this.#isClosed) stream.end()
    else if (usage.used >= WATCHES_MAX) stream.fail(failure('overloaded', TOO_MANY))
    else if (refusal !== undefined) stream.fail(failure('overloaded', refusal))
    else {
      this.#streams.add(stream)
      this.#byPrincipal.add(principal, 1)
      stream.begin()
    }
  }
}

function watchTarget(
  { key, prefix }: { readonly key?: string; readonly prefix?: string },
  encoding: Encoding
): Pick<WatchSpec, 'span' | 'groupsOf'> {
  if ((key === undefined) === (prefix === undefined)) {
    throw new BadRequest('give exactly one of key and prefix; an empty prefix watches all keys')
  }
  if (key !== undefined) {
    // The query is already decoded, so escape any literal % before decoding again.
    const bytes = decodeUrlKey(encoding === undefined ? encodeURIComponent(key) : key, encoding)
    return {
      span: { start: bytes, end: keyAfter(bytes) },
      groupsOf: (partitions) => [groupOfPartition(partitionOf(bytes, partitions))]
    }
  }
  const range = rangeOf({ prefix: prefix ?? '' }, encoding)
  return { span: range.span, groupsOf: (partitions) => groupsOf(range, partitions) }
}
