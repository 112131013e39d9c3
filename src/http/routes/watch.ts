import { Buffer } from 'node:buffer'
import type { ServerResponse } from 'node:http'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { groupsOf } from '../../client/arguments.ts'
import type { OpenWatch, WatchItem, WatchSpec } from '../../operations/watcher.ts'
import type { Cancel } from '../../platform/clock.ts'
import { realTimers } from '../../platform/system.ts'
import { type Failure, failure } from '../../protocol/errors.ts'
import { groupOfPartition } from '../../protocol/ids.ts'
import { partitionOf } from '../../protocol/partitioning.ts'
import { keyAfter } from '../../protocol/scan.ts'
import { API } from '../api/table.ts'
import type { Calls } from '../backend.ts'
import { probeAtOnce } from '../connections.ts'
import { jsonBytes } from '../json-bytes.ts'
import { noteFailure } from '../metrics.ts'
import { rangeOf } from '../ranges.ts'
import { reader } from '../request.ts'
import { fail, problemOf } from '../response.ts'
import { BadRequest, keyOf } from '../url-keys.ts'

type Encoding = 'base64url' | undefined

/** Of all connections of a node. */
const WATCHES_MAX = 1_000
/** What is written at once. Who reads it may be slow: what comes next waits for that. */
const CHUNK_CHARACTERS = 64 * 1024
/** Whoever takes nothing for so long is gone, or may as well come back. */
const STALLED_MS_MAX = 30_000
/** After that a watch is begun again that could not begin. */
const AGAIN_MS = 1_000
/**
 * A browser's EventSource comes back after every answer that is 200, and never after another one:
 * so whatever passes by itself is no reason for another.
 */
const PASSING: ReadonlySet<string> = new Set(['unavailable', 'timeout', 'overloaded'])
const HEADERS = {
  'content-type': 'text/event-stream',
  'cache-control': 'no-store',
  // Some proxies would gather events.
  'x-accel-buffering': 'no'
} as const

const read = reader(API.watch)

/** `GET /v1/watch`. */
export class WatchRoutes {
  readonly #calls: () => Calls
  readonly #streams = new Set<EventStream>()
  #isOver = false

  constructor(calls: () => Calls) {
    this.#calls = calls
  }

  watch(request: FastifyRequest, reply: FastifyReply): void {
    const { query, headers, timeoutMs } = read(request)
    const { encoding } = query
    const from = headers['last-event-id'] ?? query.from
    const wanted = { ...watched(query, encoding), timeoutMs, from }
    if (request.method === 'HEAD') {
      // Fastify would give it a length, which a stream has not.
      reply.hijack()
      reply.raw.writeHead(200, { ...traced(reply), ...HEADERS }).end()
      return
    }
    const stream = new EventStream(reply, {
      encoding,
      watch: (onNews) => this.#calls().watch?.(wanted, onNews),
      onEnd: () => this.#streams.delete(stream)
    })
    if (this.#isOver) stream.end()
    else if (this.#streams.size >= WATCHES_MAX) {
      stream.refuse(failure('overloaded', `${WATCHES_MAX} watches are open here. Ask another node`))
    } else {
      this.#streams.add(stream)
      stream.begin()
    }
  }

  /** Ends all: who watches comes back to another node, and goes on there. */
  end(): void {
    this.#isOver = true
    for (const stream of [...this.#streams]) stream.end()
  }
}

interface EventStreamOptions {
  readonly encoding: Encoding
  /** Undefined: the node is starting. */
  readonly watch: (onNews: () => void) => OpenWatch | undefined
  readonly onEnd: () => void
}

/** One watch, written to whoever asked for it as fast as that one reads. */
class EventStream {
  readonly #reply: FastifyReply
  readonly #response: ServerResponse
  readonly #options: EventStreamOptions
  #watcher: OpenWatch | undefined
  #stopTimer: Cancel = () => {}
  /** The head of the answer is written. */
  #isOpen = false
  /** The watch has told something. */
  #hasBegun = false
  #isOver = false
  #isStalled = false

  constructor(reply: FastifyReply, options: EventStreamOptions) {
    this.#reply = reply
    this.#response = reply.raw
    this.#options = options
  }

  begin(): void {
    this.#response.on('close', () => this.#over())
    this.#response.on('drain', () => this.serve())
    // Of the socket: it counts from the last byte that left, not from the last write.
    this.#response.on('timeout', () => {
      if (this.#isStalled) this.#response.destroy()
    })
    probeAtOnce(this.#response, () => {
      if (!this.#isOver && !this.#response.writableNeedDrain) this.#write(':\n\n')
    })
    this.#start()
  }

  #start(): void {
    const watcher = this.#options.watch(() => this.serve())
    this.#watcher = watcher
    if (watcher === undefined) this.#startLater()
    else {
      watcher.start()
      this.serve()
    }
  }

  /** What it needs is away. Its caller waits for the first event, and is shown that we do, too. */
  #startLater(): void {
    this.#watcher?.close()
    this.#watcher = undefined
    if (!this.#isFull()) this.#write(': waiting for the cluster\n\n')
    this.#stopTimer = realTimers.after(AGAIN_MS, () => this.#start())
  }

  /** Writes what there is, as far as the connection takes it. */
  serve(): void {
    const watcher = this.#watcher
    if (watcher === undefined || this.#isOver || this.#isFull()) return
    let text = ''
    for (let item = watcher.take(); item !== undefined; item = watcher.take()) {
      this.#hasBegun = true
      text += eventOf(item, this.#options.encoding)
      if (text.length < CHUNK_CHARACTERS) continue
      this.#write(text)
      text = ''
      if (this.#isFull()) return
    }
    if (text !== '') this.#write(text)
    const failed = watcher.failure
    if (failed === undefined) return
    if (!this.#hasBegun && PASSING.has(failed.code)) this.#startLater()
    else this.refuse(failed)
  }

  /** As the last event; instead of an answer, if it stays so and there is none yet. */
  refuse(failed: Failure): void {
    if (this.#isOver) return
    if (!this.#isOpen && !PASSING.has(failed.code)) {
      this.#over()
      fail(this.#reply, failed)
      return
    }
    noteFailure(this.#response, failed.code)
    const { body } = problemOf(failed)
    this.#write(`event: error\ndata: ${JSON.stringify(body)}\n\n`)
    this.end()
  }

  end(): void {
    if (this.#isOver) return
    this.#open()
    this.#over()
    this.#response.end()
  }

  #isFull(): boolean {
    if (!this.#response.writableNeedDrain) return false
    if (!this.#isStalled) {
      this.#isStalled = true
      this.#response.setTimeout(STALLED_MS_MAX)
    }
    return true
  }

  #write(text: string): void {
    if (this.#isStalled) {
      this.#isStalled = false
      this.#response.setTimeout(0)
    }
    this.#open()
    this.#response.write(text)
  }

  #open(): void {
    if (this.#isOpen) return
    this.#isOpen = true
    this.#reply.hijack()
    this.#response.writeHead(200, { ...traced(this.#reply), ...HEADERS })
  }

  #over(): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#stopTimer()
    this.#watcher?.close()
    this.#options.onEnd()
  }
}

/** Headers that were set before the answer was known. */
function traced(reply: FastifyReply): Readonly<Record<string, string>> {
  return Object.fromEntries(Object.entries(reply.getHeaders()).map(([k, v]) => [k, String(v)]))
}

/** Throws BadRequest. */
function watched(
  { key, prefix }: { readonly key?: string; readonly prefix?: string },
  encoding: Encoding
): Pick<WatchSpec, 'span' | 'groupsOf'> {
  if ((key === undefined) === (prefix === undefined)) {
    throw new BadRequest('name what to watch: either key or prefix, which may be empty')
  }
  if (key !== undefined) {
    // Decoded once already, as all of a query is: what is left of % stands for itself.
    const bytes = keyOf(encoding === undefined ? encodeURIComponent(key) : key, encoding)
    return {
      span: { start: bytes, end: keyAfter(bytes) },
      groupsOf: (partitions) => [groupOfPartition(partitionOf(bytes, partitions))]
    }
  }
  const spanned = rangeOf({ prefix: prefix ?? '' }, encoding)
  return { span: spanned.span, groupsOf: (partitions) => groupsOf(spanned, partitions) }
}

function eventOf(item: WatchItem, encoding: Encoding): string {
  const { cursor } = item
  if (item.type === 'progress') return `event: progress\nid: ${cursor}\ndata: {}\n\n`
  const { key, value, revision, expired } = item.change
  const name = encoding === undefined ? jsonBytes(key) : Buffer.from(key).toString('base64url')
  const data =
    value === undefined
      ? { key: name, revision, ...(expired ? { expired } : {}) }
      : { key: name, value: jsonBytes(value), revision }
  const type = value === undefined ? 'delete' : 'put'
  return `event: ${type}\nid: ${cursor}\ndata: ${JSON.stringify(data)}\n\n`
}
