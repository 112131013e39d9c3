import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { startCluster } from '../../support/simulation/cluster.ts'

test('a call of a killed client ends once, even if the end of another cancels it', () => {
  const client = startCluster('restart', 1, 0, { replicas: 1 }).clients[0] as SimulatedClient
  const get = { kind: 'get', key: utf8('key'), consistency: 'strong' } as const
  const ends: string[] = []
  const done = () => ends.push('done')
  client.call(get, 1_000, done, () => cancel())
  const cancel = client.call(get, 1_000, done, () => ends.push('killed'))
  client.restart()
  expect(ends).toEqual(['killed'])
})
