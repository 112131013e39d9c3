import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { Tx } from '../../../src/client/api/api.ts'
import { bytes, text } from '../../../src/client/codecs/codecs.ts'
import { msgpack } from '../../../src/client/codecs/msgpack.ts'
import { open } from './open-model.ts'

const CODECS = { numbers: msgpack<number>() }

test('a counter reads as its number, and text and bytes show its digits', async () => {
  const { kv, settle } = open()
  const numbers = kv.namespace('', { codec: CODECS.numbers })
  await settle(numbers.batch([{ increment: 'n', by: 31 }]))
  expect(await settle(numbers.get('n'))).toBe(31)
  expect(await settle(numbers.getMany(['n', 'm']))).toEqual([31, undefined])
  expect(await settle(kv.get('n'))).toBe(31)
  expect(await settle(kv.namespace('', { codec: text }).get('n'))).toBe('31')
  expect(await settle(kv.namespace('', { codec: bytes }).get('n'))).toEqual(utf8('31'))
  await settle(numbers.batch([{ put: 'n', value: 49 }]))
  expect(await settle(numbers.get('n'))).toBe(49)
  const refused = settle(numbers.batch([{ increment: 'n' }]))
  await expect(refused).rejects.toMatchObject({ code: 'not_a_number' })
})

test('a transaction sees its own counters, and commits them as counters', async () => {
  const { kv, settle } = open()
  const numbers = kv.namespace('', { codec: CODECS.numbers })
  await settle(numbers.batch([{ put: 'gone', value: 5 }, { increment: 'old' }]))
  const seen = await settle(
    numbers.transaction((tx: Tx<number>) => {
      tx.delete('gone')
      tx.increment('gone', 1)
      tx.increment('gone', 2)
      tx.increment('old', 6)
      tx.increment('new', 8)
      tx.namespace('', { codec: text }).put('text', '3')
      tx.increment('text', 6)
      return tx.getMany(['gone', 'old', 'new', 'text'])
    })
  )
  expect(seen).toEqual([3, 7, 8, 9])
  expect(await settle(numbers.getMany(['gone', 'old', 'new', 'text']))).toEqual(seen)
  const answers = await settle(numbers.txn({ ops: [{ increment: 'old' }, { get: 'old' }] }))
  expect(answers.results).toMatchObject([{ value: 8 }, { value: 8 }])
})

test('a numeric condition matches a counter and a one-byte number', async () => {
  const { kv, settle } = open()
  const numbers = kv.namespace('', { codec: CODECS.numbers })
  const stored = kv.namespace('', { codec: bytes })
  // Older versions of the codec wrote 49 as one byte.
  await settle(stored.batch([{ put: 'early', value: Uint8Array.of(49) }]))
  await settle(numbers.batch([{ increment: 'n', by: 7 }]))
  const holds = async (key: string, value: number): Promise<boolean> => {
    const request = numbers.txn({ if: [{ key, value }], ops: [{ put: `is ${key}`, value }] })
    return (await settle(request)).committed
  }
  expect([await holds('early', 49), await holds('early', 1)]).toEqual([true, false])
  expect([await holds('n', 7), await holds('n', 55)]).toEqual([true, false])
  expect([await holds('is n', 7), await holds('none', 7)]).toEqual([true, false])
})
