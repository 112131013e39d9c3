import type { Logger } from '../../../base/platform/logger.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import { errorOf, failure, type KeyMeshError } from '../../../base/protocol/errors.ts'
import { groupOfPartition } from '../../../base/protocol/ids.ts'
import type { KeyListing, KeyLocation } from '../../../base/protocol/inspection/api.ts'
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
import { BadRequest, quoteValue } from '../bad-request.ts'
import type { EndpointCall, Routes } from '../endpoint-call.ts'
import { startEventStream } from '../output/event-stream.ts'
import { encodeCursor, rangeOf, remainingSpan } from '../ranges.ts'
import { echoSessionToken, internalFailure, thrownFailure } from '../response.ts'
import { LiveStreams } from './live.ts'
import { roundOf, TOPICS, type Topic, type TopicName } from './topics.ts'
import { Viewer } from './viewer.ts'

const STREAMS_MAX = 200
/** Inspection bypasses the admission control of the nodes, so it has its own limit. */
const CALLS_MAX = 64

const limitReached = (limit: string): KeyMeshError =>
  errorOf(failure('overloaded', `this node has reached its limit of ${limit}; use another node`))

export class InspectionRoutes implements Routes<InspectionEndpoint> {
  readonly #logger: Logger
  readonly #stopping: AbortSignal
  #streams: LiveStreams | undefined
  #calls = 0

  /** `stopping` ends all live streams. */
  constructor(logger: Logger, stopping: AbortSignal) {
    this.#stopping = stopping
    stopping.addEventListener('abort', () => this.#streams?.end())
    this.#logger = logger
  }

  readonly whoami = this.#topicRoute('whoami')
  readonly stats = this.#topicRoute('stats')
  readonly history = this.#topicRoute('history')
  readonly load = this.#topicRoute('load')
  readonly events = this.#topicRoute('events')
  readonly slowRequests = this.#topicRoute('slow')
  readonly listLocks = this.#topicRoute('locks')
  readonly usage = this.#topicRoute('usage')
  readonly listQueues = this.#topicRoute('queues')
  readonly listTransactions = this.#topicRoute('transactions')

  live(call: EndpointCall<'live'>): void {
    const { request, raw } = call.reply
    const { topics = 'cluster,stats', ...query } = call.query
    const names = [...new Set(itemsOf(topics))] as TopicName[]
    if (names.includes('lock') && query.key === undefined)
      throw new BadRequest('the topic "lock" needs the query parameter "key"')
    const viewer = new Viewer(call, query)
    this.#streams ??= new LiveStreams(
      viewer.deps,
      (error) => thrownFailure(error) ?? internalFailure(this.#logger, 'GET', 'inspection', error)
    )
    if (this.#streams.size >= STREAMS_MAX) throw limitReached(`${STREAMS_MAX} live streams`)
    startEventStream(call.reply)
    if (request.method === 'HEAD' || raw.destroyed || this.#stopping.aborted) raw.end()
    else this.#streams.add(viewer, names, raw)
  }

  locate(call: EndpointCall<'locate'>): void {
    const viewer = new Viewer(call, call.query)
    if (viewer.key === undefined)
      throw new BadRequest('key is missing; add ?key= with the key to locate')
    const { map, deps } = viewer.survey()
    const partition = partitionOf(keyBytes(viewer.key), map.settings.partitions)
    const leader = deps.leaderOf(groupOfPartition(partition)) || null
    call.reply.send({ partition, leader } satisfies KeyLocation)
  }

  plan(call: EndpointCall<'plan'>): Promise<void> {
    const { query } = call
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
    return this.#respond(call, () => readPlan(new Viewer(call, query).survey(), { changes, added }))
  }

  transferLeader(call: EndpointCall<'transferLeader'>): Promise<void> {
    const text = call.reply.request.parameter
    if (!/^\d{1,9}$/.test(text))
      throw new BadRequest(`the partition must be a whole number, not ${quoteValue(text)}`)
    const details = { partition: Number(text), node: call.json().node }
    const needs = [{ permission: 'admin' }] as const
    const action: Action = { call: 'cluster leader', category: 'change', needs, details }
    const viewer = new Viewer(call, {})
    const transfer = () => transferLeader(viewer.survey(), details.partition, details.node)
    return this.#respond(call, () => viewer.perform(action, transfer))
  }

  /** Serves a folder listing, that is, a scan with the `delimiter` parameter. */
  list(call: EndpointCall<'scan'>): Promise<void> {
    return this.#respond(call, () => listFolder(call))
  }

  async #respond({ reply }: Pick<EndpointCall, 'reply'>, read: () => unknown): Promise<void> {
    try {
      if (++this.#calls > CALLS_MAX) throw limitReached(`${CALLS_MAX} concurrent inspection calls`)
      reply.send((await read()) as object)
    } finally {
      this.#calls--
    }
  }

  #topicRoute(name: TopicName) {
    return (call: EndpointCall<InspectionEndpoint>): Promise<void> => {
      const viewer = new Viewer(call, call.query)
      const topic: Topic = TOPICS[viewer.key === undefined ? name : 'lock']
      const context = { ...roundOf(viewer.survey()), viewer, positions: new Map() }
      const read = async () => await topic.read(context)
      return this.#respond(call, () => viewer.perform(topic.action(viewer), read))
    }
  }
}

async function listFolder(call: EndpointCall<'scan'>): Promise<KeyListing> {
  const { reply, query } = call
  const { delimiter = '', cursor = '', encoding, reverse, consistency = 'eventual' } = query
  echoSessionToken(reply)
  if (reverse) throw new BadRequest('delimiter cannot be combined with reverse')
  if (consistency !== 'eventual')
    throw new BadRequest(`delimiter cannot be combined with consistency=${consistency}`)
  const viewer = new Viewer(call, query)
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

const itemsOf = (list: string): readonly string[] =>
  list.split(/[, ]+/).filter((item) => item !== '')
