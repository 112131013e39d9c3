import { expect, test } from 'vitest'
import { lockAll } from '../../../src/client/locks.ts'
import { open } from './open-model.ts'

test('lock keys are copied, so the caller may reuse a Buffer', async () => {
  const { store, kv, settle } = open()
  const [a, b, c] = [Buffer.from('a'), Buffer.from('b'), Buffer.from('c')]
  const locking = lockAll(kv, [a, b])
  const single = kv.lock(c)
  for (const one of [a, b, c]) one.write('x')
  const locks = [...(await settle(locking)).all, await settle(single)]
  const names = locks.map(({ key }) => Buffer.from(key as Uint8Array).toString())
  expect(names).toEqual(['a', 'b', 'c'])
  const sentKeys = store.operations.flatMap((one) => {
    return one.kind === 'lock' && 'key' in one.operation ? [one.operation.key] : []
  })
  expect(new Set(sentKeys.map((key) => Buffer.from(key).toString()))).toEqual(new Set(names))
})
