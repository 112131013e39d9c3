import { expect, test } from 'vitest'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import type { Change } from '../../../src/client/api/watch-api.ts'
import {
  type KeyHistoryOutcome,
  readKeyHistory
} from '../../../src/client/operations/watches/key-history.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { errorOf, ONE_NODE, runProgram } from '../../support/simulation/program.ts'
import { HISTORY, HistoryFixture, keyOf, putOf } from './fixture.ts'

// Goal: `since`, `previous` and `time` of a watch, and the history of a key, are exact.

type KeyEvent = Exclude<Change<unknown>, { type: 'progress' }>

async function take(watch: AsyncIterable<Change<unknown>>, count: number): Promise<KeyEvent[]> {
  const events: KeyEvent[] = []
  for await (const event of watch)
    if (event.type !== 'progress' && events.push(event) === count) break
  return events
}

const textOf = (event: KeyEvent): string =>
  `${event.key} ${event.previous?.value} to ${event.type === 'put' ? event.value : 'nothing'}`

test('a watch starts at a time, and tells what each change has replaced', () =>
  runProgram('since', { ...ONE_NODE, ...HISTORY }, async ({ clients, runtime }) => {
    const kv = clients[0].namespace('app/')
    const live = kv.watch({ previous: true })
    await live.next()
    const { revision } = await kv.put('k', 1)
    await runtime.sleep(1_000)
    await kv.put('k', 2, { ttl: 100 })
    const events = await take(live, 3)
    expect(events.map(textOf)).toEqual(['k undefined to 1', 'k 1 to 2', 'k 2 to nothing'])
    expect(events[1]?.previous).toMatchObject({ key: 'k', revision })
    const since = new Date(events[1]?.time as number)
    expect(Number(since) - Number(events[0]?.time)).toBeCloseTo(1_000, -2)
    const past = kv.watch({ since, previous: true })
    const from = (await past.next()).value.cursor
    await kv.put('k', 3)
    expect((await take(past, 3)).map(textOf)).toEqual([
      'k 1 to 2',
      'k 2 to nothing',
      'k undefined to 3'
    ])
    for (const start of [{ from }, { since }])
      expect((await take(kv.watch(start), 1)).map(textOf)).toEqual(['k undefined to 2'])
    expect(await errorOf(kv.watch({ since: new Date(1) }).next())).toMatchObject({
      code: 'compacted',
      message: expect.stringContaining('the history reaches from')
    })
  }))

test('each cursor resumes within a transaction whose previous values take several pages', () =>
  runProgram('split', { ...ONE_NODE, ...HISTORY }, async ({ clients: [kv] }) => {
    const keys = ['{t}a', '{t}b', '{t}c', '{t}d', '{t}e']
    for (const key of keys) await kv.put(key, 'x'.repeat(150_000))
    const watch = kv.watch({ previous: true })
    await watch.next()
    await kv.batch(keys.map((key) => ({ delete: key })))
    await kv.put('{t}end', 0)
    const rest = [...keys.slice(1), '{t}end']
    for (const [i, { cursor }] of (await take(watch, keys.length)).entries()) {
      const events = await take(kv.watch({ from: cursor, previous: true }), rest.length - i)
      expect(events.map(({ key }) => key)).toEqual(rest.slice(i))
    }
  }))

test('without history, events have a time, and the options say why they fail', () =>
  runProgram('off', ONE_NODE, async ({ clients: [kv], cluster, runtime }) => {
    for (const options of [
      { previous: true },
      { since: new Date(1) },
      { previous: true, initial: true }
    ])
      await expect(kv.watch(options as object).next()).rejects.toThrow(
        'keymesh cluster set history'
      )
    const watch = kv.watch({})
    const from = (await watch.next()).value.cursor
    await kv.put('k', 1)
    const [event] = await take(watch, 1)
    expect(typeof event?.time).toBe('number')
    for (const node of cluster.nodes) {
      node.stop()
      while (node.server !== undefined) await runtime.sleep(100)
      node.boot()
    }
    expect((await take(kv.watch({ from }), 1))[0]?.time).toBe(event?.time)
  }))

test('invalid options are refused at once', () =>
  runProgram('invalid', ONE_NODE, ({ clients: [kv] }) => {
    const since = new Date(1)
    for (const options of [
      { since, from: '' },
      { since, initial: true },
      { since: 5 },
      { previous: 1 }
    ])
      expect(() => kv.watch(options as object)).toThrow(Object.keys(options)[0])
    return kv.close()
  }))

test('the history of a key is read newest first, in pages, up to the present', () => {
  const fixture = new HistoryFixture(1)
  const { cluster, context } = fixture
  for (let length = 1; length <= 7; length++) {
    cluster.run(length < 4 ? 3_000 : 10)
    fixture.fill('key', 2, 3_000)
    fixture.apply(putOf('key', length))
  }
  const query = {
    map: context.view?.map as ClusterMap,
    key: keyOf('key'),
    limit: 3,
    timeoutMs: 5_000
  }
  const pagesBefore = (before?: number): unknown[] => {
    const page = awaitResult<KeyHistoryOutcome>(cluster, (done) =>
      spawn(readKeyHistory(context, { ...query, before }), done)
    )
    if (!page.ok) throw new Error(page.failure.message)
    const text = page.changes.map(
      ({ value, previous }) => `${previous?.value.length ?? 0}>${value?.length}`
    )
    return [text.join(' '), ...(page.isComplete ? [] : pagesBefore(page.next))]
  }
  expect(pagesBefore()).toEqual(['6>7 5>6 4>5', '3>4 2>3 1>2', '0>1'])
})
