import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, test } from 'vitest'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { stateKey, statePrefix } from '../../../src/core/storage/layout/store-keys.ts'
import { Content } from '../../real-size/content.ts'
import { ABSENT, Model } from '../../real-size/model.ts'
import { compareReplicas } from '../../real-size/replicas.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// The checks of the test at real size must reject planted errors.

const states = (items: Record<string, string>) => new Map(Object.entries(items))
const write = (model: Model, items: Record<string, string>) =>
  model.write(states(items), () => Promise.resolve())

test('a value must match its key and version in every byte', () => {
  const content = new Content('seed')
  const value = content.create('a', 7, 100)
  expect(content.stateOf('a', value)).toBe('7')
  const altered = value.map((byte, i) => (i === 99 ? byte ^ 1 : byte))
  for (const wrong of [altered, value.subarray(0, 99), content.create('b', 7, 100)]) {
    expect(() => content.stateOf('a', wrong)).toThrow('never written')
  }
})

test('a read may return only the states that an item had meanwhile', async () => {
  const model = new Model()
  await write(model, { a: '1', b: '1' })
  await write(model, { a: '2', b: ABSENT })
  const from = model.now()
  await write(model, { a: '3' })
  const read = (items: Record<string, string>) => () =>
    model.checkRead('scan', states(items), from, () => true)
  expect(read({ a: '2' })).not.toThrow()
  expect(read({ a: '3' })).not.toThrow()
  expect(read({ a: '1' })).toThrow('a is at version 1, but must be at version 2 or at version 3')
  expect(read({})).toThrow('a is absent')
  expect(read({ a: '3', b: '1' })).toThrow('b is at version 1, but must be absent')
  expect(read({ a: '3', c: '1' })).toThrow('c is at version 1, but must be absent')
})

test('a backup must show one moment, and whole transactions', async () => {
  const model = new Model()
  await write(model, { a: '1', b: '1' })
  const from = model.now()
  await write(model, { a: '2' })
  await write(model, { b: '2' })
  await write(model, { a: '3', b: '3' })
  const during = { from, until: model.now() }
  await write(model, { a: '4' })
  const restore = (a: string, b: string) => () =>
    model.checkSnapshot('backup', states({ a, b }), during)
  for (const [a = '', b = ''] of ['11', '21', '22', '33']) expect(restore(a, b)).not.toThrow()
  expect(restore('1', '2')).toThrow('never coexisted')
  expect(restore('3', '2')).toThrow('b lacks its part of an atomic write')
  expect(restore('4', '3')).toThrow('a is at version 4')
})

test('replicas may differ only in their meta row', async () => {
  await using sandbox = new NodeSandbox()
  const replica = async (name: string, rows: Record<string, string>): Promise<string> => {
    const data = join(sandbox.directory, name)
    const store = new ClassicLevel<Uint8Array>(join(data, 'state'), { keyEncoding: 'view' })
    const prefix = statePrefix(groupOfPartition(0), 0)
    for (const [key, value] of Object.entries({ m: name, ...rows })) {
      await store.put(stateKey(prefix, Buffer.from(key)), value)
    }
    await store.close()
    return data
  }
  const first = await replica('first', { ka: '1' })
  expect(await compareReplicas([[first, await replica('equal', { ka: '1' })]])).toBe(1)
  const others = { older: { ka: '0' }, longer: { ka: '1', kb: '1' }, empty: {} }
  for (const [name, rows] of Object.entries(others)) {
    await expect(compareReplicas([[first, await replica(name, rows)]])).rejects.toThrow('differ')
  }
})
