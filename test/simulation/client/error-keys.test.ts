import { expect, test } from 'vitest'
import { errorOf, LOG_COUNTS, ONE_NODE, runProgram } from '../../support/simulation/program.ts'

test.each(LOG_COUNTS)('errors name their key within the view: %i logs', async (logs) => {
  await runProgram('keys', { ...ONE_NODE, logs }, async ({ clients: [root] }) => {
    const kv = root.namespace('app/')
    await kv.batch([
      { put: 'text', value: 'x' },
      { put: 'replaced', value: 'x' },
      { put: 'full', value: Number.MAX_SAFE_INTEGER },
      { put: 'email/ada', value: 1 }
    ])
    await using held = await kv.lock('held')
    const [lost, outside] = [await kv.lock('lost'), await root.lock('outside')]
    await Promise.all([lost.release(), outside.release()])
    const valid = [{ put: 'replaced', value: 1 }, { increment: 'replaced' }] as const
    const signUp = () =>
      kv.transaction(async (tx) => {
        tx.check({ key: 'name/ada', exists: false })
        tx.namespace('email/').check({ key: 'ada', exists: false })
        tx.put('name/ada', await tx.get('text'))
      })
    const expectKey = async (call: Promise<unknown>, code: string, key: string) =>
      expect(await errorOf(call)).toMatchObject({ code, key })

    await expectKey(kv.put('text', 1, { ifRevision: 0 }), 'conflict', 'text')
    await expectKey(kv.delete('text', { ifRevision: 0, fence: held }), 'conflict', 'text')
    await expectKey(signUp(), 'conflict', 'email/ada')
    await expectKey(root.transaction(signUp), 'conflict', 'app/email/ada')

    await expectKey(kv.increment('n', 2, { max: 1 }), 'out_of_bounds', 'n')
    await expectKey(kv.batch([...valid, { increment: 'n', max: 0 }]), 'out_of_bounds', 'n')

    await expectKey(kv.increment('text'), 'not_a_number', 'text')
    await expectKey(kv.batch([...valid, { increment: 'text' }]), 'not_a_number', 'text')
    await expectKey(kv.batch([...valid, { increment: 'full' }]), 'not_a_number', 'full')
    const otherwise = kv.txn({
      if: [{ key: 'text', exists: false }],
      ops: [{ increment: 'full' }],
      else: [{ increment: 'text' }]
    })
    await expectKey(otherwise, 'not_a_number', 'text')
    for (const reads of [false, true]) {
      const counting = kv.transaction(async (tx) => {
        for (const key of ['n', 'text']) tx.increment(key)
        if (reads) await tx.get('text')
      })
      await expectKey(counting, 'not_a_number', 'text')
    }

    await expectKey(kv.put('a', 1, { fence: lost }), 'fenced', 'lost')
    await expectKey(kv.put('a', 1, { fence: outside }), 'fenced', 'outside')
    const fenced = kv.transaction(async (tx) => {
      for (const lock of [held, lost]) tx.require(lock)
      tx.put('a', await tx.get('text'))
    })
    await expectKey(fenced, 'fenced', 'lost')
  })
})
