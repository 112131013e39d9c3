import { expect, test } from 'vitest'
import { errorOf, ONE_NODE, runProgram } from '../../support/simulation/program.ts'

test('every TTL may have a fraction', async () => {
  await runProgram('ttl', ONE_NODE, async ({ clients: [kv], runtime }) => {
    const ttl = 1_000.25
    await kv.put('put', 1, { ttl })
    await kv.increment('counter', 1, { ttl })
    await kv.batch([{ put: 'batch', value: 1, ttl }])
    await kv.put('touched', 1)
    await kv.touch('touched', ttl)
    await using _lock = await kv.lock('job', { ttl })
    const buffered = await kv.transaction((tx) => {
      tx.put('tx', 1, { ttl })
      return tx.getEntry('tx')
    })
    expect([buffered?.expiresIn, await kv.count()]).toEqual([1_001, 5])
    await runtime.sleep(1_100)
    expect(await kv.count()).toBe(0)
    for (const wrong of [0, -0.5, Number.NaN, Number.POSITIVE_INFINITY, '5' as never])
      expect(await errorOf(kv.put('a', 1, { ttl: wrong }))).toMatchObject({
        code: 'invalid_argument'
      })
  })
})

test('the JSON of an entry or a change has no keyBytes', async () => {
  await runProgram('json', ONE_NODE, async ({ clients: [kv] }) => {
    const changes = kv.watch({ key: 'a' })
    await changes.next()
    const { revision } = await kv.put('a', 1)
    const entry = await kv.getEntry('a')
    expect(JSON.stringify(entry)).toBe(`{"key":"a","value":1,"revision":${revision}}`)
    expect({ ...entry }).toStrictEqual(entry)
    const all: unknown[] = [(await kv.scan({ keysOnly: true }).next()).value]
    await kv.delete('a')
    for await (const change of changes) {
      if (change.type !== 'progress') all.push(change)
      if (change.type === 'delete') break
    }
    expect(JSON.stringify(all).match(/"key\w*"/g)).toEqual(['"key"', '"key"', '"key"'])
  })
})

test('disposing of a view leaves its client and its snapshot open', async () => {
  await runProgram('views', ONE_NODE, async ({ clients: [kv, other] }) => {
    await kv.namespace('')[Symbol.asyncDispose]()
    await kv.put('a', 1)
    const snapshot = await kv.snapshot()
    await snapshot.namespace('')[Symbol.asyncDispose]()
    expect(await snapshot.get('a')).toBe(1)
    await Promise.all([kv[Symbol.asyncDispose](), other.namespace('a').close()])
    for (const closed of [kv, other])
      expect(await errorOf(closed.get('a'))).toMatchObject({ code: 'closed' })
  })
})

test('a client is told that it holds a lock itself, and its tasks still take turns', async () => {
  await runProgram('twice', ONE_NODE, async ({ clients: [kv, other], runtime }) => {
    const first = await kv.lock('app/job')
    await using _unrelated = await other.lock('unrelated')
    for (const wait of [0, 100]) {
      const again = kv.namespace('app/').lock('job', { wait })
      await expect(again).rejects.toThrow('this client holds the lock itself')
    }
    await expect(other.lock('app/job', { wait: 0 })).rejects.toThrow('held by another client')
    const second = kv.lock('app/job')
    await runtime.sleep(1_000)
    await first.release()
    expect((await second).token).toBeGreaterThan(first.token)
  })
})
