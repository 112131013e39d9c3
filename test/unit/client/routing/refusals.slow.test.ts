import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { Failure } from '../../../../src/base/protocol/errors.ts'
import {
  type CallContext,
  createCallContext
} from '../../../../src/client/operations/call-context.ts'
import { countRange } from '../../../../src/client/operations/scans/count-range.ts'
import { deleteRange } from '../../../../src/client/operations/scans/delete-range.ts'
import { runTransaction } from '../../../../src/client/operations/transactions/transaction.ts'
import type { CallOutcome } from '../../../../src/client/routing/calls/types.ts'
import { type ModelCluster, NODES } from './model-cluster.ts'
import { warmCluster } from './warm.ts'

// An operation whose writes are all refused ends with `overloaded`, whenever its timeout passes.

type Done = (outcome: { readonly ok: boolean; readonly failure?: Failure | undefined }) => void
type Start = (context: CallContext, options: { timeoutMs: number }, done: Done) => unknown

const key = utf8('key')
const PUT = { type: 'put', key, value: utf8('v') } as const
const RANGE = { groups: [1], span: { start: utf8(''), end: undefined } }
const GRANT = { key, isInternal: false, token: 1, group: 1, ttlMs: 60_000 }
const LOCK = { key, isInternal: false, shared: false, ttlMs: 60_000, waitMs: 0, owner: '' }
const TIMEOUTS = Array.from({ length: 20 }, (_, i) => 500 + 27 * i)

const PAGE: CallOutcome<'scan'> = {
  ok: true,
  kind: 'scan',
  page: { entries: [{ key, value: utf8(''), revision: 1 }], next: undefined },
  group: 1,
  applied: 1,
  stalenessMs: 0
}

/** The model nodes serve no scans. */
const withPage = (context: CallContext): CallContext => ({
  ...context,
  call: (operation, options, done) =>
    operation.kind === 'scan'
      ? context.timers.after(1, () => done(PAGE as never))
      : context.call(operation, options, done)
})

const release: Start = ({ locks, clock }, options, done) =>
  locks
    .hold({ ...GRANT, since: clock.monotonic() }, options)
    .release((failure) => done({ ok: failure === undefined, failure }))

const OPERATIONS: Readonly<Record<string, Start>> = {
  put: (context, options, done) =>
    context.call({ kind: 'mutate', operation: PUT }, { ...options, queues: true }, done),
  batch: (context, options, done) =>
    runTransaction(context, { if: [], steps: [PUT], otherwise: [] }, options, done),
  lock: ({ locks }, options, done) => locks.acquire(LOCK, options, done),
  release,
  scan: (context, options, done) =>
    countRange(context, { ...RANGE, consistency: 'strong' }, options, done),
  deleteRange: (context, options, done) => deleteRange(withPage(context), RANGE, options, done)
}

function refusing(roundTripMs: number): ModelCluster {
  const cluster = warmCluster()
  for (const node of NODES) cluster.extraDelayMs.set(node, roundTripMs / 2)
  cluster.isRefused = () => true
  return cluster
}

function codeOf(cluster: ModelCluster, start: Start, timeoutMs: number): string {
  let code = 'no outcome'
  const done: Done = ({ failure }) => {
    code = failure?.code ?? 'ok'
  }
  cluster.router.timers.soon(() => start(createCallContext(cluster.router), { timeoutMs }, done))
  cluster.run(timeoutMs + 10)
  return code
}

test.each(Object.entries(OPERATIONS))('a refused %s ends with overloaded', (_, start) => {
  for (const roundTripMs of [20, 150]) {
    const codes = TIMEOUTS.map((timeoutMs) => codeOf(refusing(roundTripMs), start, timeoutMs))
    expect(new Set(codes), `round trip of ${roundTripMs} ms`).toEqual(new Set(['overloaded']))
  }
})

test.each(Object.entries(OPERATIONS))('a refused %s is sent again', (_, start) => {
  const cluster = refusing(20)
  let refusals = 0
  cluster.isRefused = () => ++refusals > 0
  codeOf(cluster, start, 2_000)
  expect(refusals).toBeGreaterThan(3)
})

test('a transaction whose reads are refused leaves time for the reply to its commit', () => {
  const request = { if: [], steps: [{ type: 'get', key }, PUT], otherwise: [] } as const
  const start: Start = (context, options, done) => runTransaction(context, request, options, done)
  const codes = TIMEOUTS.map((timeoutMs) => {
    const cluster = refusing(80)
    const readableAt = cluster.now + timeoutMs - 250
    cluster.isRefused = ({ kind }) => kind === 'mutate' || cluster.now < readableAt
    return codeOf(cluster, start, timeoutMs)
  })
  expect(new Set(codes)).toEqual(new Set(['overloaded']))
})

test('a call that gets no room at its node until its timeout ends with overloaded', () => {
  const cluster = warmCluster({ nodeWeightMax: 1 })
  for (const node of NODES) cluster.frozen.add(node)
  cluster.put(2, 'key', 5_000)
  cluster.put(3, 'key', 500)
  cluster.run(600)
  expect(cluster.outcome(3)).toMatchObject({ failure: { code: 'overloaded' } })
})
