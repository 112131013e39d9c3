import * as telemetry from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { TraceState, W3CTraceContextPropagator } from '@opentelemetry/core'
import { expect, onTestFinished, test } from 'vitest'
import { PermanentError, queue } from '../../../src/layers/queue/index.ts'
import { simulate } from '../../../src/testing/index.ts'
import { keysOf, SMALL, until } from './queue-fixture.ts'

const { context, propagation, trace } = telemetry

function inTrace<R>(digit: string, run: () => R): R {
  const ids = { traceId: digit.repeat(32), spanId: digit.repeat(16) }
  const span = { ...ids, traceFlags: 1, traceState: new TraceState('shop=a&b') }
  return context.with(trace.setSpanContext(context.active(), span), run)
}

test('each attempt runs in the trace that added its job', async () => {
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  propagation.setGlobalPropagator(new W3CTraceContextPropagator())
  onTestFinished(() => {
    context.disable()
    propagation.disable()
  })
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    expect(() => queue(kv, 'q', { telemetry: trace as never })).toThrow('@opentelemetry/api')
    const jobs = queue<string>(kv, 'q', { telemetry })
    await jobs.add('untraced')
    const id = await inTrace('1', () => jobs.add('fails'))
    await inTrace('2', () => jobs.add('replaced', { key: 'k' }))
    await inTrace('3', () =>
      kv.transaction((tx) => jobs.add(tx, 'parent', { key: 'k', rerun: true }))
    )
    const seen: string[] = []
    void inTrace('f', () =>
      jobs.work({ concurrency: 4, onError: () => {} }, async ({ value, complete }) => {
        await sim.sleep(10)
        const span = trace.getSpanContext(context.active())
        seen.push([value, span?.traceId[0], span?.traceState?.get('shop')].join(' ').trim())
        if (value === 'fails') throw new PermanentError('declined')
        if (value === 'parent') await complete((tx) => jobs.add(tx, 'child'))
      })
    )
    await until(sim, () => jobs.retry(id))
    await until(sim, async () => (await jobs.counts()).pending === 0)
    expect(seen.sort()).toEqual([
      'child 3 a&b',
      'fails 1 a&b',
      'fails 1 a&b',
      'parent 3 a&b',
      'untraced'
    ])
    expect([await jobs.discard(id), await keysOf(kv)]).toEqual([true, []])
  })
})
