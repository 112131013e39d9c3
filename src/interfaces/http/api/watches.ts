import { KEY_HISTORY } from '../../../base/protocol/inspection/browsing.ts'
import { limit } from './browsing.ts'
import { RANGE } from './scans.ts'
import { GET, KEY_QUERY, offByDefault, respondsWith, SESSION_HEADERS, text } from './schemas.ts'
import type { Endpoints, ResponseShape } from './types.ts'

const WATCH_QUERY = {
  key: text('a key', 'Watch this key only.'),
  prefix: { ...RANGE.prefix, description: 'Watch all keys with this prefix, which may be empty.' },
  from: {
    type: 'string',
    pattern: '^[0-9a-z._~-]*$',
    title: 'the id of a watch event',
    description: 'Resume after the event with this id. By default the watch starts now.'
  },
  initial: offByDefault(
    'Begin with the events `reset`, a `put` for each key, and `synced`, and repeat them in ' +
      'place of `compacted`. Their `id` is empty until `synced`.'
  ),
  since: text(
    'a time',
    'Begin in the past: a duration such as `10m`, an ISO 8601 time with its zone, or Unix ms. ' +
      'Needs history.'
  ),
  previous: offByDefault(
    'Add `previous`, with `value` and `revision`, to each change of an existing key, or ' +
      '`previousLost` if that value was damaged on disk. Needs history.'
  )
} as const

/** Browsers send this header when they reconnect. It takes precedence over `from` and `since`. */
const lastEventId = WATCH_QUERY.from

const WATCH_RESPONSE: ResponseShape = {
  description:
    'Server-sent events of the types `put`, `delete` and `progress`, until the client ' +
    'disconnects. The first event is `progress`; it is delayed while partitions are ' +
    'unreachable. `id` is the cursor for resuming after the event. `data` is JSON with `key` ' +
    'and `revision`, plus `value` for a put or `"expired":true` for an expiry. ' +
    '`time` is that of the commit in Unix ms. A `progress` has ' +
    '`staleness`, the ms since the watch last heard from all its partitions. If the watch ' +
    'fails, the last event is `error`, with a Problem as its `data`.',
  content: ['text/event-stream', { type: 'string' }]
}

const CHANGES_RESPONSE: ResponseShape = {
  ...WATCH_RESPONSE,
  description:
    'Server-sent events as in a watch, but of the types `changes` and `progress`. The `data` of ' +
    'both has `time`. That of `changes` has one or more whole transactions in `events`, each ' +
    'change with its `type`, `put` or `delete`, and the fields of a watch event. A `progress` ' +
    'has `staleness`, and in `waitingFor` the partitions that hold the feed back. With ' +
    '`until`, the last event is `end`, and its `data` has the `cursor` of that moment.'
}

const until = {
  ...WATCH_QUERY.since,
  description:
    'End at this moment, which must have passed: `now`, a cursor, or a time as in `since`. Needs ' +
    '`since` or `from`, and cannot be combined with `initial`.'
} as const

const before = {
  type: 'integer',
  minimum: 1,
  maximum: Number.MAX_SAFE_INTEGER,
  title: 'the field next of the previous page',
  description: 'The `next` field of the previous page.'
} as const

export const WATCH_ENDPOINTS = {
  watch: {
    ...GET,
    path: '/v1/watch',
    summary: 'Watch a key or a prefix for changes',
    description:
      'Each change is delivered once, in order per key, starting now or at a cursor. A ' +
      'client that reconnects with `Last-Event-ID` misses no change.',
    query: { ...KEY_QUERY, ...WATCH_QUERY },
    headers: { ...SESSION_HEADERS, 'last-event-id': lastEventId },
    responses: { 200: WATCH_RESPONSE },
    errors: ['compacted', 'too_few_nodes']
  },
  changes: {
    ...GET,
    path: '/v1/changes',
    summary: 'Follow whole transactions in commit order',
    description: 'Needs history. A client that reconnects with `Last-Event-ID` misses no change.',
    query: {
      ...KEY_QUERY,
      ...WATCH_QUERY,
      previous: { ...WATCH_QUERY.previous, default: true },
      until
    },
    headers: { ...SESSION_HEADERS, 'last-event-id': lastEventId },
    responses: {
      200: CHANGES_RESPONSE,
      204: { description: '`Last-Event-ID` is that of the event `end`.' }
    },
    errors: ['compacted', 'too_few_nodes']
  },
  keyHistory: {
    ...GET,
    path: '/v1/history/{key}',
    summary: 'List the earlier values of a key',
    description:
      'Needs history. The key need not exist. The search goes back through the changes of its ' +
      'whole partition, and ends early at `limit` changes of the key, 8 MiB or the timeout.',
    query: {
      ...KEY_QUERY,
      limit: { ...limit, description: 'The number of changes at which the page ends.' },
      before
    },
    responses: respondsWith('The versions, newest first.', KEY_HISTORY),
    errors: ['compacted', 'too_few_nodes', 'unavailable', 'timeout']
  }
} as const satisfies Endpoints
