import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { ChangesOptions } from '../../../src/client/api/changes-api.ts'
import { errorOf, keyIn } from '../../support/simulation/program.ts'
import { contentsOf, Ledger, nextOf, repeat, transfer, withHistory } from './fixture.ts'

async function cursorOf(kv: KeyMesh): Promise<string> {
  await using snapshot = await kv.snapshot()
  return snapshot.cursor as string
}

async function keysOf(kv: KeyMesh, options: ChangesOptions): Promise<string[]> {
  const keys: string[] = []
  for await (const { events } of kv.changes(options)) keys.push(...events.map(({ key }) => key))
  return keys
}

test('a feed with until ends with exactly that moment, while writers go on', () =>
  withHistory('until', async ({ clients: [kv], runtime }) => {
    const from = await cursorOf(kv)
    const stop = repeat(() => transfer(kv))
    await runtime.sleep(100)
    await using snapshot = await kv.snapshot()
    const until = snapshot.cursor as string
    await runtime.sleep(100)
    const feed = kv.changes({ from, until })
    const ledger = new Ledger()
    await ledger.follow(feed, ({ cursor }) => cursor === until)
    expect(await feed.next()).toEqual({ done: true, value: undefined })
    expect(ledger.values.size).toBeGreaterThan(0)
    expect(ledger.values).toEqual(await contentsOf(snapshot))
    await stop()
  }))

test('a date as until excludes its own millisecond, also on idle partitions', () =>
  withHistory('until-date', async ({ clients: [kv], runtime }) => {
    const from = await cursorOf(kv)
    const [first, second] = [keyIn(0, 'first'), keyIn(0, 'second')]
    await kv.put(first, 1)
    await runtime.sleep(10)
    const live = kv.changes()
    await live.next()
    await kv.put(second, 2)
    const { time } = await nextOf(live)
    await runtime.sleep(2_000)
    expect(await keysOf(kv, { from, until: new Date(time) })).toEqual([first])
    expect(await keysOf(kv, { from, until: new Date(time + 1_000) })).toEqual([first, second])
    expect(await keysOf(kv, { from, until: from })).toEqual([])
  }))

test('an end that a feed cannot have is refused', () =>
  withHistory('until-refused', async ({ clients: [kv], runtime }) => {
    const early = await cursorOf(kv)
    await runtime.sleep(10)
    const from = await cursorOf(kv)
    const refusals = [
      [{ from, until: early }, /earlier than the start/],
      [{ from, until: new Date(0) }, /earlier than the start/],
      [{ from, until: new Date(runtime.now() + 60_000) }, /^until: .* in the future/],
      [{ from, until: 'yesterday' }, /until must be a valid Date/],
      [{ from, until: undefined as never }, /until is undefined/],
      [{ until: from }, /until needs from/],
      [{ from, until: from, initial: true }, /cannot be combined with initial/]
    ] as const
    for (const [options, message] of refusals)
      expect(await errorOf(keysOf(kv, options))).toMatchObject({
        code: 'invalid_argument',
        message: expect.stringMatching(message)
      })
  }))
