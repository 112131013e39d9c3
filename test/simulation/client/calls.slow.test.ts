import { tracingChannel } from 'node:diagnostics_channel'
import { expect, test } from 'vitest'
import type { CallTrace } from '../../../src/client/calls/tracing.ts'
import { hold } from '../../../src/client/locks/hold.ts'
import { queue } from '../../../src/layers/queue/queue.ts'
import { errorOf, ONE_NODE, runProgram } from '../../support/simulation/program.ts'

test('count and clear cover their range, however long that takes', async () => {
  await runProgram('clear', ONE_NODE, async ({ clients: [kv], runtime, cluster }) => {
    const keys = ['a', 'c', ...Array.from({ length: 900 }, (_, i) => `b/${1_000 + i}`)]
    await kv.batch(keys.map((put) => ({ put, value: 1 })))
    const view = kv.namespace('b/')
    expect([await kv.count(), await view.count({ start: '1800' })]).toEqual([902, 100])
    const unset = [undefined, null].map((prefix) => view.clear({ prefix: prefix as never }))
    for (const refused of [kv.clear({}), kv.clear({ prefix: '' }), ...unset].map(errorOf))
      expect(await refused).toMatchObject({ code: 'invalid_argument' })
    expect(await view.clear({ end: '1010' })).toEqual({ deleted: 10 })
    cluster.network.delay = () => 6
    const [startedAt, timeout] = [runtime.monotonic(), 30]
    expect(await view.clear({ timeout })).toEqual({ deleted: 890 })
    expect(runtime.monotonic() - startedAt).toBeGreaterThan(timeout)
    expect(await kv.count()).toBe(2)
  })
})

test('each call is traced once, without its keys and values', async () => {
  const lines: string[] = []
  const messages: CallTrace[] = []
  const note = (event: string) => (message: object) => {
    messages.push(message as CallTrace)
    lines.push(`${event} ${(message as CallTrace).call}`)
  }
  const ignore = (): void => {}
  const handlers = { start: note('start'), asyncEnd: note('end'), error: note('error') }
  const subscriber = { ...handlers, end: ignore, asyncStart: ignore }
  tracingChannel('keymesh:call').subscribe(subscriber)
  await runProgram('tracing', ONE_NODE, async ({ clients: [kv], runtime }) => {
    await kv.put('secret', 'secret')
    expect(await kv.namespace('sec').get('ret')).toBe('secret')
    await errorOf(kv.touch('none', 5))
    for await (const { value } of kv.scan()) expect(value).toBe('secret')
    await runtime.sleep(1)
    for await (const _ of kv.watch({})) break
    await runtime.sleep(1)
    await hold(kv, 'secret', {}, ignore)
    await queue(kv, 'q').discard('secret')
  }).finally(() => tracingChannel('keymesh:call').unsubscribe(subscriber))
  expect(lines.join(', ')).toBe(
    'start put, end put, start get, end get, start touch, error touch, end touch, ' +
      'start scan, end scan, start watch, end watch, start hold, end hold, ' +
      'start queue.discard, start transaction, end transaction, end queue.discard'
  )
  expect(JSON.stringify(messages)).not.toContain('secret')
  expect(messages[0]?.args).toEqual(['secret', 'secret'])
})
