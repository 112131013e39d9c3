import { expect, test } from 'vitest'
import { UndecodableError } from '../../../src/base/protocol/errors.ts'
import type { WatchEvent } from '../../../src/client/api/watch-api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { json, text } from '../../../src/client/codecs/codecs.ts'
import { openWatch, type WatchItem } from '../../../src/client/operations/watches/open-watch.ts'
import type { Sender } from '../../../src/client/operations/watches/watch-polls.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { checkWatch, decodeChange, WatchIterator } from '../../../src/client/watches/watch.ts'
import { errorOf, ONE_NODE, runProgram } from '../../support/simulation/program.ts'

/** Two of these fill a page of a scan. */
const LARGE = 'x'.repeat(140 * 1024)

type Events = AsyncIterableIterator<WatchEvent<unknown>>

/** Reads up to and including the first event that is described as `last`. */
async function readUntil(events: Events, last: string): Promise<string[]> {
  const lines: string[] = []
  while (lines.at(-1) !== last) {
    const event = (await events.next()).value as WatchEvent<unknown>
    if (event.type === 'put') lines.push(`${event.key}=${String(event.value).slice(0, 1)}`)
    else if (event.type === 'delete') lines.push(`${event.key} deleted`)
    else if (event.type !== 'progress') lines.push(event.type)
  }
  return lines
}

test('a watch merges its scan with the changes during it', async () => {
  await runProgram('merge', ONE_NODE, async ({ clients: [root], runtime }) => {
    const kv = root.namespace('{t}')
    await kv.batch(['b', 'c', 'd', 'e'].map((put) => ({ put, value: LARGE })))
    const events = kv.watch({ initial: true })
    await readUntil(events, 'reset')
    await kv.put('a', 1)
    await runtime.sleep(200)
    expect(await readUntil(events, 'a=1')).toEqual(['a=1'])
    for (const value of [2, 3]) await kv.batch(['a', 'z'].map((put) => ({ put, value })))
    await kv.delete('e')
    const rest = await readUntil(events, 'synced')
    expect(rest.filter((line) => line < 'b')).toEqual(['a=2', 'a=3'])
    expect(rest.filter((line) => line >= 'b')).toEqual(['b=x', 'c=x', 'd=x', 'z=3', 'synced'])
    await kv.put('z', 4)
    expect(await readUntil(events, 'z=4')).toEqual(['z=4'])

    const empty = kv.watch({ prefix: 'none', initial: true })
    expect(await readUntil(empty, 'synced')).toEqual(['reset', 'synced'])
    const bare = kv.watch({ initial: 'empty' })
    expect(await readUntil(bare, 'synced')).toEqual(['reset', 'synced'])
  })
})

test('a load of more keys than it can remember goes on when the watch has caught up', async () => {
  await runProgram('many', ONE_NODE, async ({ clients: [kv] }) => {
    const keys = Array.from({ length: 600 }, (_, i) => `${i}`.padEnd(4_000, '.'))
    await kv.batch(keys.map((put) => ({ put, value: 1 })))
    const values = new Map<string, unknown[]>()
    for await (const event of kv.watch({ initial: true })) {
      if (event.type === 'synced') break
      if (event.type !== 'put') continue
      values.set(event.key, [...(values.get(event.key) ?? []), event.value])
      if (values.size === 1 && event.value === 1)
        await kv.batch(keys.map((put) => ({ put, value: 2 })))
    }
    expect(values.size).toBe(keys.length)
    expect(new Set([...values.values()].map(String))).toEqual(new Set(['1,2', '2']))
  })
})

test.each(['sendScan', 'sendPoll'] as const)(
  'a watch is synced with whole transactions if the replies to %s are late',
  async (sender) => {
    await runProgram(sender, ONE_NODE, async ({ clients: [root], runtime }) => {
      const kv = root.namespace('{t}')
      await kv.batch(['b', 'c', 'd'].map((put) => ({ put, value: LARGE })))
      const { context, namespace } = internalsOf(kv, 'the test')
      const late: Sender = (request, send, done) =>
        send(request, (outcome) => runtime.after(400, () => done(outcome)))
      const spec = { ...checkWatch(namespace, { initial: true }), timeoutMs: 5_000, [sender]: late }
      const decode = (item: WatchItem) => decodeChange(namespace, item)
      const events = new WatchIterator((onReadable) => openWatch(context, spec, onReadable), {
        decode,
        signal: undefined,
        watches: new Set()
      })
      const write = async (): Promise<void> => {
        for (const value of [1, 2]) await kv.batch(['a', 'z'].map((put) => ({ put, value })))
      }
      // Both ways, the writes come after the node has read the first page, and before the second.
      if (sender === 'sendPoll') await readUntil(events, 'b=x').then(write)
      const writing = sender === 'sendScan' ? runtime.sleep(100).then(write) : undefined
      const [lines] = await Promise.all([readUntil(events, 'synced'), writing])
      expect(lines.filter((line) => /^[az]=/.test(line)).sort()).toEqual(['a=1', 'a=2', 'z=2'])
    })
  }
)

test('a watch resumes from a cursor if it can, and otherwise loads again', async () => {
  const options = { ...ONE_NODE, limits: { recentChangesMax: 2 } }
  await runProgram('resume', options, async ({ clients: [kv] }) => {
    const { cursor } = (await kv.watch({ key: 'k' }).next()).value
    const watch = (from: string) => kv.watch({ key: 'k', initial: true, from })
    await kv.put('k', 1)
    expect(await readUntil(watch(cursor), 'k=1')).toEqual(['k=1'])
    for (const value of [2, 3, 4]) await kv.put('k', value)
    for (const from of [cursor, ''])
      expect(await readUntil(watch(from), 'synced')).toEqual(['reset', 'k=4', 'synced'])
  })
})

test('a mirror serves its keys through an outage, and then reports the differences', async () => {
  const options = { ...ONE_NODE, limits: { recentChangesMax: 1 } }
  await runProgram('outage', options, async ({ cluster, clients: [kv, other], runtime }) => {
    const writer = other.namespace('{c}')
    await writer.batch(['same', 'changed', 'gone'].map((put) => ({ put, value: 1 })))
    const copy = await mirror(kv.namespace('{c}'), {})
    const changes = copy.changes()
    const heal = cluster.network.partition(['client1'], ['node1'])
    for (const value of [2, 3]) await writer.put('changed', value)
    await writer.batch([{ delete: 'gone' }, { put: 'new', value: 1 }])
    const late = await errorOf(mirror(kv, { timeout: 6_000 }))
    expect(late).toMatchObject({ code: 'timeout' })
    expect(copy.staleness).toBeGreaterThanOrEqual(6_000)
    expect(Object.fromEntries(copy)).toEqual({ same: 1, changed: 1, gone: 1 })
    heal()
    const seen = Object.fromEntries((await changes.next()).value)
    expect(seen).toMatchObject({ changed: { value: 3 }, gone: undefined, new: { value: 1 } })
    expect(Object.keys(seen)).toHaveLength(3)
    expect(copy.staleness).toBeLessThan(1_000)

    // A key that comes and goes while the loop is busy takes no memory.
    for (const op of [{ put: 'brief', value: 1 }, { delete: 'brief' }, { delete: 'new' }])
      await writer.batch([op]).then(() => runtime.sleep(50))
    expect([...(await changes.next()).value]).toEqual([['new', undefined]])
    const waiting = changes.next()
    await kv.close()
    expect(await waiting).toEqual({ done: true, value: undefined })
    expect(() => copy.get('same')).toThrow('closed')
  })
})

test('a mirror reports bad values, foreign keys, its size limit and an abort', async () => {
  await runProgram('errors', ONE_NODE, async ({ clients: [root] }) => {
    const kv = root.namespace('', { codec: json() })
    const binary = [0xfe, 0xff].map((last) => Uint8Array.of(0x63, last))
    await kv.batch(binary.map((put, value) => ({ put, value })))
    await kv.namespace('', { codec: text }).put('c/bad', '{')
    const copy = await mirror(kv, { prefix: 'c', maxBytes: 2_000 })
    expect([copy.size, ...binary.map((key) => copy.get(key))]).toEqual([3, 0, 1])
    expect(() => copy.get('c/bad')).toThrow(UndecodableError)
    expect(() => copy.get('bad')).toThrow('outside the range')
    expect(copy.get('c/none')).toBeUndefined()

    const failed = errorOf(copy.changes().next())
    await kv.put('c/large', 'x'.repeat(2_000))
    expect(await failed).toMatchObject({ code: 'too_large' })
    expect(() => copy.has('c/bad')).toThrow('maxBytes is 2000')

    const controller = new AbortController()
    const loading = errorOf(mirror(kv, { signal: controller.signal }))
    controller.abort('enough')
    expect(await loading).toBe('enough')
  })
})
