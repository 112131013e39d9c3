import type { Logger } from '../../../base/platform/logger.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import { errorOf, type Failure, failure, KeyMeshError } from '../../../base/protocol/errors.ts'
import { groupOfPartition } from '../../../base/protocol/ids.ts'
import type { KeyListing, KeyLocation, MovePlan } from '../../../base/protocol/inspection/api.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { type NewSettings, SETTINGS } from '../../../base/protocol/settings/table.ts'
import { groupsOf } from '../../../client/calls/arguments.ts'
import type { Action } from '../../../core/auth/permissions.ts'
import { rangeAction } from '../../../core/auth/rules.ts'
import { keyText } from '../../../core/state/rows/row-keys.ts'
import { readFolder } from '../../inspection/cluster/folders.ts'
import { readPlan, transferLeader } from '../../inspection/cluster/moves.ts'
import { keyBytes } from '../../inspection/queries.ts'
import { type InspectionEndpoint, LISTED_MAX } from '../api/inspection.ts'
import { API } from '../api/table.ts'
import { BadRequest, quoteValue } from '../bad-request.ts'
import { readBody } from '../body.ts'
import type { HttpReply, HttpRequest } from '../exchange.ts'
import { JSON_BYTES_MAX, jsonReader } from '../json-body.ts'
import { startEventStream } from '../output/event-stream.ts'
import { encodeCursor, rangeOf, remainingSpan } from '../ranges.ts'
import { requestReader } from '../request.ts'
import { echoSessionToken, failureOfError, internalFailure, sendError } from '../response.ts'
import { traceOf } from '../tracing.ts'
import { LiveStreams } from './live.ts'
import { roundOf, TOPICS, type Topic, type TopicName } from './topics.ts'
import { Viewer } from './viewer.ts'

const STREAMS_MAX = 200
/** Inspection bypasses the admission control of the nodes, so it has its own limit. */
const CALLS_MAX = 64

const TOPIC_OF = {
  whoami: 'whoami',
  stats: 'stats',
  history: 'history',
  load: 'load',
  events: 'events',
  slowRequests: 'slow',
  listLocks: 'locks',
  usage: 'usage',
  listQueues: 'queues',
  listTransactions: 'transactions'
} as const satisfies Partial<Record<InspectionEndpoint, TopicName>>

const readLeader = jsonReader(API.transferLeader.body.schema)

const limitReached = (limit: string): KeyMeshError =>
  errorOf(failure('overloaded', `this node has reached its limit of ${limit}; use another node`))

export class InspectionRoutes {
  readonly #logger: Logger
  #streams: LiveStreams | undefined
  #calls = 0

  constructor(logger: Logger) {
    this.#logger = logger
  }

  /** `name` is `scan` only for a folder listing, that is, a scan with the `delimiter` parameter. */
  handle(name: InspectionEndpoint | 'scan', reply: HttpReply): void {
    const { request } = reply
    try {
      if (name === 'live') this.#live(reply)
      else if (name === 'transferLeader') this.#transferLeader(reply)
      else if (name === 'locate') reply.send(this.#locate(request))
      else if (name === 'scan') void this.#respond(reply, () => this.#list(reply))
      else if (name === 'plan') void this.#respond(reply, () => this.#plan(request))
      else void this.#respond(reply, () => this.#readTopic(name, request))
    } catch (error) {
      sendError(reply, this.#failureOf(error, request))
    }
  }

  end(): void {
    this.#streams?.end()
  }

  async #respond(reply: HttpReply, read: () => Promise<unknown>): Promise<void> {
    try {
      if (++this.#calls > CALLS_MAX) throw limitReached(`${CALLS_MAX} concurrent inspection calls`)
      reply.send((await read()) as object)
    } catch (error) {
      sendError(reply, this.#failureOf(error, reply.request))
    } finally {
      this.#calls--
    }
  }

  #failureOf(error: unknown, request?: HttpRequest): Failure {
    if (error instanceof BadRequest) return failure(error.code, error.message)
    if (error instanceof KeyMeshError) return failureOfError(error)
    const trace = (request && traceOf(request)) || 'inspection'
    return internalFailure(this.#logger, request?.method ?? 'GET', trace, error)
  }

  #readTopic(name: keyof typeof TOPIC_OF, request: HttpRequest): Promise<unknown> {
    const viewer = new Viewer(request, requestReader(API[name])(request).query)
    const topic: Topic = TOPICS[viewer.key === undefined ? TOPIC_OF[name] : 'lock']
    const context = { ...roundOf(viewer.survey()), viewer, positions: new Map() }
    return viewer.perform(topic.action(viewer), async () => await topic.read(context))
  }

  #live(reply: HttpReply): void {
    const { request, raw } = reply
    const { topics = 'cluster,stats', ...query } = requestReader(API.live)(request).query
    const names = [...new Set(itemsOf(topics))] as TopicName[]
    if (names.includes('lock') && query.key === undefined)
      throw new BadRequest('the topic "lock" needs the query parameter "key"')
    const viewer = new Viewer(request, query)
    this.#streams ??= new LiveStreams(viewer.deps, (error) => this.#failureOf(error))
    if (this.#streams.size >= STREAMS_MAX) throw limitReached(`${STREAMS_MAX} live streams`)
    startEventStream(reply)
    if (request.method === 'HEAD' || raw.destroyed) raw.end()
    else this.#streams.add(viewer, names, raw)
  }

  #locate(request: HttpRequest): KeyLocation {
    const viewer = new Viewer(request, requestReader(API.locate)(request).query)
    if (viewer.key === undefined)
      throw new BadRequest('key is missing; add ?key= with the key to locate')
    const { map, deps } = viewer.survey()
    const partition = partitionOf(keyBytes(viewer.key), map.settings.partitions)
    return { partition, leader: deps.leaderOf(groupOfPartition(partition)) || null }
  }

  #plan(request: HttpRequest): Promise<MovePlan> {
    const { query } = requestReader(API.plan)(request)
    const { regroup, add = 0, zone = '' } = query
    const given = Object.entries(query).filter(
      ([name, value]) => name in SETTINGS && value !== undefined
    )
    const settings: NewSettings = Object.fromEntries(given)
    // Settings come first, because removing a node may require fewer replicas.
    const changes = [
      ...(given.length > 0 ? [{ type: 'set', settings } as const] : []),
      ...(regroup ? [{ type: 'regroup' } as const] : []),
      ...(['undrain', 'drain', 'remove'] as const).flatMap((type) =>
        itemsOf(query[type] ?? '').map((node) => ({ type, node }))
      )
    ]
    const added = new Array<string>(add).fill(zone)
    return readPlan(new Viewer(request, query).survey(), { changes, added })
  }

  #transferLeader(reply: HttpReply): void {
    const { request } = reply
    const { timeoutMs } = requestReader(API.transferLeader)(request)
    const text = request.parameter
    if (!/^\d{1,9}$/.test(text))
      throw new BadRequest(`the partition must be a whole number, not ${quoteValue(text)}`)
    readBody(reply, { bytesMax: JSON_BYTES_MAX, timeoutMs }, (body, timeout) => {
      const details = { partition: Number(text), node: readLeader(body).node }
      const action: Action = {
        call: 'cluster leader',
        category: 'change',
        needs: [{ permission: 'admin' }],
        details
      }
      void this.#respond(reply, () => {
        const viewer = new Viewer(request, { timeout })
        return viewer.perform(action, () =>
          transferLeader(viewer.survey(), details.partition, details.node)
        )
      })
    })
  }

  async #list(reply: HttpReply): Promise<KeyListing> {
    const { query } = requestReader(API.scan)(reply.request)
    const { delimiter = '', cursor = '', encoding, reverse, consistency = 'eventual' } = query
    echoSessionToken(reply)
    if (reverse) throw new BadRequest('delimiter cannot be combined with reverse')
    if (consistency !== 'eventual')
      throw new BadRequest(`delimiter cannot be combined with consistency=${consistency}`)
    const viewer = new Viewer(reply.request, query)
    const { prefix, format } = viewer
    const range = rangeOf(query, encoding)
    const { start, end } = cursor === '' ? range.span : remainingSpan(range.span, cursor, false)
    const filter = {
      prefix,
      start: keyText(start),
      end: end === undefined ? '' : keyText(end),
      delimiters: Array.from(delimiter, (character) => keyText(utf8(character))),
      limit: Math.min(viewer.limit, LISTED_MAX),
      partialAfterMs: query.partialAfter
    }
    const survey = viewer.survey()
    // Require read access to the whole prefix, because the key counts in the response cover all of
    // it.
    const span = spanOfPrefix(keyBytes(prefix))
    const groups = groupsOf({ ...range, span }, survey.map.settings.partitions)
    const { folders, entries, next, ...counts } = await viewer.perform(
      rangeAction('scan', span),
      () => readFolder(survey, groups, filter)
    )
    return {
      folders: folders.map(({ key, ...count }) => ({ prefix: format(key), ...count })),
      entries: entries.map((entry) => ({ ...entry, key: format(entry.key) })),
      ...counts,
      ...(next === undefined ? {} : { cursor: encodeCursor({ start: keyBytes(next), end }, false) })
    }
  }
}

const itemsOf = (list: string): readonly string[] =>
  list.split(/[, ]+/).filter((item) => item !== '')
