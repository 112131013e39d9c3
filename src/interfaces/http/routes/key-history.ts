import type { Cancel } from '../../../base/platform/clock.ts'
import { spawn } from '../../../base/platform/coroutine.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import { type Corrected, dateOfStamp } from '../../../base/protocol/history/dates.ts'
import { bytesOfChange, type WatchedChange } from '../../../base/protocol/reads/watch.ts'
import {
  type KeyHistory,
  type KeyHistoryOutcome,
  readKeyHistory
} from '../../../client/operations/watches/key-history.ts'
import type { PollSender } from '../../../client/operations/watches/watch-polls.ts'
import type { MayHold } from '../../../client/routing/calls/types.ts'
import { NO_MAP } from '../../backend/backend.ts'
import { contextOf } from '../../backend/client.ts'
import { API } from '../api/table.ts'
import { typeOfChange } from '../change-json.ts'
import type { EndpointCall } from '../endpoint-call.ts'
import { JSON_TYPE } from '../exchange.ts'
import { BudgetedRead, NO_BUDGET } from '../output/budgeted-read.ts'
import { jsonStream } from '../output/json-stream.ts'
import { targetOf } from '../output/response-output.ts'
import { bytesOfReply } from '../output/watch-output.ts'
import { sendError } from '../response.ts'
import { valueTypeOf } from './key-responses.ts'

/** A search holds its result and one reply, however many changes it passes. */
const HELD_BYTES_MAX = 10 * 1024 * 1024

type Done = (outcome: KeyHistoryOutcome) => void

export function keyHistory(call: EndpointCall<'keyHistory'>): void {
  const { reply, backend, key, query } = call
  const { timeoutMs, trace } = call.options
  const { limit = API.keyHistory.query.limit.default, before } = query
  const map = backend.map()
  const done: Done = (outcome) => {
    const changes = outcome.ok ? outcome.changes : []
    // The polls of a search count only for what they read of the history.
    backend.caller?.charge(1, sumOf(changes, bytesOfChange))
    if (outcome.ok) reply.type(JSON_TYPE).send(jsonStream(bodyOf(outcome, backend.map())))
    else sendError(reply, outcome.failure)
  }
  const start = (remainingMs: number, mayHold: MayHold, finish: Done): Cancel => {
    if (map === undefined) {
      finish({ ok: false, failure: NO_MAP })
      return () => {}
    }
    const sendPoll = countingSender(mayHold, () => {
      cancel()
      finish({ ok: false, failure: NO_BUDGET })
    })
    const search = { map, key, limit, before, sendPoll, timeoutMs: remainingMs }
    const cancel = spawn(readKeyHistory(contextOf(backend, trace), search), finish)
    return cancel
  }
  const search = new BudgetedRead(targetOf(backend.output, reply.raw), {
    timeoutMs,
    start,
    done,
    fail: (failed) => sendError(reply, failed)
  })
  reply.raw.once('close', search.start())
}

/** Withholds the replies from the first that does not fit, and calls `onRefused` once, later. */
function countingSender(mayHold: MayHold, onRefused: () => void): PollSender {
  let bytes = 0
  let isRefused = false
  return (poll, send, done) =>
    send(poll, (outcome) => {
      if (isRefused) return
      bytes += bytesOfReply(outcome)
      isRefused = !mayHold(Math.min(bytes, HELD_BYTES_MAX), HELD_BYTES_MAX)
      if (isRefused) queueMicrotask(onRefused)
      else done(outcome)
    })
}

function bodyOf(
  { changes, oldest, isComplete, next }: KeyHistory,
  map: Corrected | undefined
): object {
  const replaced = changes.at(-1)?.previous
  const versions = (replaced ? [...changes, replaced] : changes).map((one) => versionOf(one, map))
  return { versions, oldest: dateOfStamp(map, oldest), ...(!isComplete && { next }) }
}

function versionOf(
  change: Partial<WatchedChange> & Pick<WatchedChange, 'value'>,
  map: Corrected | undefined
): object {
  const { revision, stamp, value, attributes, expired } = change
  const fields = {
    type: typeOfChange(change),
    revision,
    time: stamp && dateOfStamp(map, stamp),
    value,
    valueType: valueTypeOf(attributes),
    contentEncoding: attributes?.contentEncoding,
    expired: expired || undefined
  }
  return Object.fromEntries(Object.entries(fields).filter(([, field]) => field !== undefined))
}
